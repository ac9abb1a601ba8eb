/**
 * Cuts the connection to real etcd hundreds of times while the client is busy, first without TLS
 * and then with it. Some calls are also aborted at a random moment. On Node 20, closing HTTP/2
 * streams at the wrong time can corrupt the native heap, so merely surviving is part of the test.
 *
 * Sixteen callers each write unique keys, and four more increment a counter under a lock. The test
 * requires that:
 *
 * - Every acknowledged key exists, and no key was written twice.
 * - No key exists whose write was reported as rejected.
 * - A watch reports every key exactly once.
 * - The counter matches the number of increments, none of which may fail.
 *
 * Control: the callers retry a write whose outcome is unknown, so some keys are written twice.
 */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, HoldfastError, type LockClient } from 'holdfast';
import { text, utf8 } from 'holdfast/internal';
import { Authority } from '#support/servers/certificate-authority.ts';
import { startEtcd } from '#support/servers/etcd.ts';
import { startProxy, type TcpProxy } from '#support/servers/proxy.ts';
import type { Context, Experiment } from '../../../../../scripts/experiment.ts';
import { type Random, seededRandom } from '../../../../holdfast/src/base/random.ts';
import type { Kv } from '../../../src/kv/contract.ts';
import { prefixRange } from '../../../src/kv/range.ts';
import { openKv, putKey, readKeys } from '../../kv/helpers.ts';
import { Consumer } from './etcd/consumer.ts';

const WRITERS = 16;
const LOCKERS = 4;

type WriteOutcome = 'acknowledged' | 'rejected' | 'unknown';

interface Options {
  readonly cuts: number;
  readonly usesTls?: boolean;
  readonly retriesUnknown?: boolean;
}

export const experiment: Experiment = {
  about:
    'the etcd client neither loses, repeats, nor misreports a write while its connection is cut',
  needs: { etcd: 'etcd-server', openssl: 'openssl' },
  async run(context) {
    // There are fewer cuts with TLS, because many of them cost a two-second timeout (ADR 246).
    const [cuts, tlsCuts] = context.long ? [5_000, 500] : [500, 50];
    const runs = {
      plain: await runWithCuts(context, { cuts }),
      TLS: await runWithCuts(context, { cuts: tlsCuts, usesTls: true }),
    };
    const control = await runWithCuts(context, { cuts: 100, retriesUnknown: true });
    const repeated = control.damage['writes applied twice'];
    const counts = Object.entries(runs).flatMap(([name, { activity, damage }]) =>
      Object.entries({ ...activity, ...damage }).map(([what, count]) => [
        `${name}: ${what}`,
        count,
      ]),
    );
    const held = Object.values(runs).every(
      ({ activity, damage }) =>
        Object.values(activity).every((count) => count > 0) &&
        Object.values(damage).every((count) => count === 0),
    );
    return {
      ok: held && repeated > 0,
      results: { 'Node.js': process.version, ...Object.fromEntries(counts) },
      control: { broke: repeated > 0, 'writes applied twice when retried blindly': repeated },
    };
  },
};

async function runWithCuts(context: Context, options: Options) {
  const random = seededRandom(context.seed);
  const { etcd, urlOf } = await startServer(context, options);
  await using _ = etcd;
  await using kvProxy = await startProxy(etcd.port);
  await using lockProxy = await startProxy(etcd.port);
  await using direct = await openKv(urlOf(etcd));
  await using kv = await openKv(urlOf(kvProxy));
  await using locks = await connect(urlOf(lockProxy), { log: () => {} });
  const consumer = new Consumer(kv, 1);
  const outcomes = new Map<string, WriteOutcome>();
  const increments = { succeeded: 0, failed: 0 };

  const writeNewKey = async (): Promise<void> => {
    const key = `keys/${outcomes.size}`;
    outcomes.set(key, 'unknown');
    let outcome = await write(kv, key, random);
    while (options.retriesUnknown && outcome === 'unknown') outcome = await write(kv, key, random);
    outcomes.set(key, outcome);
  };
  const { cuts } = options;
  await Promise.all([
    callWhileCutting(writeNewKey, { proxy: kvProxy, callers: WRITERS, cuts, random }),
    callWhileCutting(async () => increments[await increment(locks)]++, {
      proxy: lockProxy,
      callers: LOCKERS,
      cuts,
      random,
    }),
  ]);

  const last = await putKey(direct, 'last');
  for (let i = 0; i < 600 && consumer.revision < last; i++) await sleep(50);
  await consumer.stop();
  const stored = await readKeys(direct, { ...prefixRange(utf8('keys/')), revision: last });
  const versions = new Map(stored.map(({ key, version }) => [text(key), version]));
  const reported = consumer.events
    .map((line) => line.split(' ')[2]!)
    .filter((key) => outcomes.has(key));
  const keysWith = (wanted: WriteOutcome): string[] =>
    [...outcomes].flatMap(([key, outcome]) => (outcome === wanted ? key : []));
  return {
    activity: {
      "cuts of each client's connection": options.cuts,
      'writes acknowledged': keysWith('acknowledged').length,
      'writes reported as rejected': keysWith('rejected').length,
      'writes reported as unknown': keysWith('unknown').length,
      'increments under a lock': increments.succeeded,
    },
    damage: {
      'acknowledged writes lost': keysWith('acknowledged').filter((key) => !versions.has(key))
        .length,
      'writes applied twice': stored.filter(({ version }) => version > 1).length,
      'rejected writes applied': keysWith('rejected').filter((key) => versions.has(key)).length,
      'events missed by the watch': versions.size - new Set(reported).size,
      'events repeated by the watch': reported.length - new Set(reported).size,
      'increments that failed': increments.failed,
      'increments lost or repeated': Math.abs(
        Number(await locks.counter('count').get()) - increments.succeeded,
      ),
    },
  };
}

async function startServer({ cleanup }: Context, { usesTls }: Options) {
  if (!usesTls) {
    return {
      etcd: await startEtcd(),
      urlOf: ({ port }: { port: number }) => `etcd://127.0.0.1:${port}`,
    };
  }
  const authority = new Authority();
  cleanup(() => rmSync(authority.directory, { recursive: true }));
  authority.issue('/CN=localhost');
  const fileOf = (name: string): string => join(authority.directory, name);
  const args = ['--cert-file', fileOf('c1.pem'), '--key-file', fileOf('c1.key')];
  return {
    etcd: await startEtcd({ scheme: 'https', args }),
    // With TLS, Node.js sometimes misses that a connection was cut (ADR 246). Listing the member
    // twice makes the client give up on it after `attemptTimeout`, as it would with a cluster.
    urlOf: ({ port }: { port: number }) =>
      `etcds://127.0.0.1:${port},127.0.0.1:${port}?ca=${fileOf('ca.pem')}`,
  };
}

async function write(kv: Kv, key: string, random: Random): Promise<WriteOutcome> {
  const signal = random.chance(0.3) ? AbortSignal.timeout(random.integer(0, 10)) : undefined;
  try {
    await kv.txn({ success: [{ type: 'put', key: utf8(key) }] }, { signal });
    return 'acknowledged';
  } catch (error) {
    if (!HoldfastError.is(error)) throw error;
    return error.outcome;
  }
}

function increment(locks: LockClient): Promise<'succeeded' | 'failed'> {
  return locks
    .withLock('lock', () => locks.counter('count').add(1))
    .then(
      () => 'succeeded',
      () => 'failed',
    );
}

/** Keeps several callers repeating an action until the proxy has cut enough connections. */
async function callWhileCutting(
  action: () => Promise<unknown>,
  {
    proxy,
    callers,
    cuts,
    random,
  }: { proxy: TcpProxy; callers: number; cuts: number; random: Random },
): Promise<void> {
  let isCutting = true;
  const cutting = cutRepeatedly(proxy, cuts, random).finally(() => {
    isCutting = false;
  });
  const calling = Array.from({ length: callers }, async () => {
    while (isCutting) await action();
  });
  await Promise.all([cutting, ...calling]);
}

/** Only counts a cut if there was a connection to cut. Half of the cuts are TCP resets. */
async function cutRepeatedly(proxy: TcpProxy, cuts: number, random: Random): Promise<void> {
  const deadlineMs = performance.now() + cuts * 2_000;
  for (let done = 0; done < cuts;) {
    await sleep(random.next() * 200);
    if (performance.now() > deadlineMs) throw new Error('The client stopped reconnecting.');
    if (proxy.connections > 0) done++;
    if (random.chance(0.5)) proxy.reset();
    else proxy.cut();
  }
}
