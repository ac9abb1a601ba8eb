/**
 * Churns 200,000 lock names through a witness that a leader depends on. The leader must keep its
 * certificate, and the witness's memory use must level off. Everything runs in one process with a
 * manual clock. Use `--names` to change the count.
 *
 * Control: with the witnesses' clock frozen, they can't prune anything, so memory grows with the
 * number of names.
 */
import { generateKeyPairSync } from 'node:crypto';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { turn } from '#support/waiting.ts';
import { startLocalGroup } from '#support/witnesses.ts';
import type { Experiment } from '../../../../../scripts/experiment.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { publicEd25519 } from '../../../../holdfast/src/base/node/ed25519.ts';
import { connect } from '../../../../holdfast/src/client/client.ts';
import { tokenByClock } from '../../../../holdfast/src/model/new-epoch.ts';
import { writeRelease, writeRequest } from '../../../src/admission/messages.ts';

const NAMES_PER_STEP = 50;
const STEP_MS = 200;
const SAMPLES = 20;
const CONTROL_NAMES = 10_000;
/** The highest acceptable ratio between the peaks in the second and first halves of the run. */
const GROWTH_MAX = 1.2;

export const experiment: Experiment = {
  about: "a witness's memory levels off as lock names churn, and a leader keeps its certificate",
  async run({ options }) {
    setFlagsFromString('--expose-gc');
    const results = await churn(Number(options.names ?? 200_000), STEP_MS);
    const control = await churn(CONTROL_NAMES, 0);
    const broke = control['growth of records'] > GROWTH_MAX;
    const isLevel =
      results['growth of records'] <= GROWTH_MAX && results['growth of the heap'] <= GROWTH_MAX;
    return {
      ok: results['still leads'] && isLevel && broke,
      results,
      control: { broke, ...control },
    };
  },
};

async function churn(names: number, stepMs: number) {
  const clock = new ManualClock();
  await using group = await startLocalGroup({ clock });
  // With one witness down, the leader needs the votes of all three remaining witnesses.
  group.network = async (sent) =>
    sent.to === 'd' ? new Response('', { status: 503 }) : group.deliver(sent);
  await using locks = await connect('memory:', { clock });
  const leadership = await locks.election('leader', { witnesses: group.open('alice') }).campaign();
  const { votes } = group.members[0]!;
  const { text: holder, secret } = group.keys.alice;
  const { publicKey, privateKey } = generateKeyPairSync('ed25519');
  const grant = { group: 'all', holder, key: publicEd25519(publicKey) };
  /**
   * Gets a vote for a new lock name. Every tenth lease is released, and the rest are left to
   * expire.
   */
  const use = async (number: number): Promise<void> => {
    const times = { token: tokenByClock(clock.wall()), expiresAtMs: clock.wall() + 10_000 };
    const request = writeRequest(
      { claims: { lock: `orders/${number}`, ...grant, ...times }, certificate: '' },
      secret,
    );
    await votes.vote(request);
    if (number % 10 === 0) await votes.release(writeRelease(request, privateKey));
  };
  const [records, heap]: [number[], number[]] = [[], []];
  for (let used = NAMES_PER_STEP; used <= names; used += NAMES_PER_STEP) {
    await Promise.all(Array.from({ length: NAMES_PER_STEP }, (_, i) => use(used - i)));
    clock.advance(stepMs);
    await turn();
    if (used < ((records.length + 1) * names) / SAMPLES) continue;
    records.push((await group.backends[0]!.records({ prefix: '', limit: Infinity })).items.length);
    runInNewContext('gc')();
    heap.push(process.memoryUsage().heapUsed);
  }
  const { token, expiresAtMs } = await group.open().verify(leadership.certification!.certificate);
  return {
    names,
    'still leads': leadership.held && token === leadership.token && expiresAtMs > clock.wall(),
    'most records': Math.max(...records),
    'growth of records': growthOf(records),
    'growth of the heap': growthOf(heap),
  };
}

function growthOf(samples: readonly number[]): number {
  return Math.max(...samples.slice(SAMPLES / 2)) / Math.max(...samples.slice(0, SAMPLES / 2));
}
