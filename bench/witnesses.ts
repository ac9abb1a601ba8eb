/**
 * Measures acquiring a lock with four witness processes, verifying a signed request, and committing
 * metadata. All results are medians.
 */

import { startWitnesses } from '#support/servers/witnesses.ts';
import { systemClock } from '../packages/holdfast/src/base/node/system.ts';
import { connect } from '../packages/holdfast/src/client/client.ts';
import { RequestVerifier, signRequest } from '../packages/holdfast/src/guard/http/signatures.ts';
import type { Certification } from '../packages/holdfast/src/model/certification.ts';
import type { Context, Experiment } from '../scripts/experiment.ts';
import { quantile } from '../test/experiments/support/child.ts';
import { noteIn } from './support/lock-clients.ts';
import { measureCommits } from './witnesses/commits.ts';

const ORIGIN = 'https://shop.example';
const BODY = Buffer.alloc(1_000);

export const experiment: Experiment = {
  about:
    'measures acquiring a lock with four witnesses, verifying a signed request, and committing metadata',
  async run(context) {
    const results: Record<string, number> = {};
    const note = noteIn(results, context);
    const list = await measureAdmission(context, false);
    note('signature list: acquire a lock, ms', list.grantMs);
    note('signature list: verify a signed request, ms', list.checkMs);
    note('signature list: verify the first request with a new certificate, ms', list.firstCheckMs);
    const threshold = await measureAdmission(context, true);
    note('threshold signature: acquire a lock, ms', threshold.grantMs);
    note('threshold signature: verify a signed request, ms', threshold.checkMs);
    note(
      'threshold signature: verify the first request with a new certificate, ms',
      threshold.firstCheckMs,
    );
    const { smallMs, largeMs, startMs } = await measureCommits(context);
    note('commit to a tree with 1,000 files, ms', smallMs);
    note('commit to a tree with 100,000 files, ms', largeMs);
    note('commit time, 100,000 files ÷ 1,000 files', largeMs / smallMs);
    note('sequencer startup with 100,000 files, ms', startMs);
    return { ok: true, results, control: {} };
  },
};

/**
 * Times acquiring a certified lock on the directory backend, and verifying requests signed with it.
 * The first third of the samples is discarded as a warm-up.
 */
async function measureAdmission({ options, scratch }: Context, isThreshold: boolean) {
  await using group = await startWitnesses({ isThreshold });
  await using locks = await connect(`${scratch}/locks`);
  const witnesses = group.open('alice');
  const verifier = new RequestVerifier(group.open(), { origin: ORIGIN }, systemClock);
  const [grants, firstChecks, checks]: [number[], number[], number[]] = [[], [], []];
  const untilMs = systemClock.now() + (options.quick ? 1_500 : 5_000);
  while (systemClock.now() < untilMs) {
    const askedAtMs = systemClock.now();
    await using grant = await locks.acquire('orders', { witnesses });
    grants.push(systemClock.now() - askedAtMs);
    firstChecks.push(await timeCheck(verifier, grant.certification!));
    for (let i = 0; i < 10; i++) checks.push(await timeCheck(verifier, grant.certification!));
  }
  const median = (samples: number[]) =>
    quantile(samples.slice(Math.floor(samples.length / 3)), 0.5);
  return { grantMs: median(grants), firstCheckMs: median(firstChecks), checkMs: median(checks) };
}

/**
 * Times verifying a request's certificate, signature, and digest. That excludes the network and the
 * durable write of the high-water mark.
 */
async function timeCheck(verifier: RequestVerifier, certification: Certification): Promise<number> {
  const { method, headers } = await signRequest(
    new Request(`${ORIGIN}/orders`, { method: 'PUT', body: BODY }),
    certification,
  );
  const request = { method, url: '/orders', headers: Object.fromEntries(headers), body: BODY };
  const startMs = systemClock.now();
  await verifier.verify(request);
  return systemClock.now() - startMs;
}
