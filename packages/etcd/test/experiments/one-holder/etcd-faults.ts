/**
 * Kills, pauses, and partitions the members of a three-member etcd cluster that's used as the lock
 * backend.
 *
 * Eight client processes compete for one lock. Each holder writes to a register that tracks the
 * highest fencing token, and puts a key in the cluster. Some holders are paused until their lease
 * expires. The test requires that:
 *
 * - No stale write is accepted, and no update is lost.
 * - Every acknowledged key exists and was written once.
 * - Each watch reports every change exactly once, in order.
 * - Writes are acknowledged within three seconds of an election.
 *
 * Control: a second register gets the same writes and accepts all of them.
 */

import { setTimeout as pause } from 'node:timers/promises';
import { type Etcd, etcdUrl, etcdVersion, startEtcdCluster } from '#support/servers/etcd.ts';
import { NETWORK_NEEDS, Network } from '#support/servers/network.ts';
import type { Context, Experiment, Report } from '../../../../../scripts/experiment.ts';
import { WorkerPool } from '../../../../../test/experiments/one-holder/postgres/worker-pool.ts';
import { text, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import type { Kv } from '../../../src/kv/contract.ts';
import { prefixRange } from '../../../src/kv/range.ts';
import { openKv, readKeys, readRevision } from '../../kv/helpers.ts';
import { Consumer } from './etcd/consumer.ts';
import { readHistory } from './etcd/etcdctl-history.ts';
import { Members } from './etcd/members.ts';
import { Probe } from './etcd/probe.ts';

const CLIENTS = 8;
const TTL_MS = 2_000;
/** How long to pause a holder. It's longer than the lease, so the holder loses its lock. */
const PAUSE_MS = 4_000;
const BACK_MS_MAX = 3_000;
const LONG_ROUNDS = 30;
const KEYS = ['acked/', 'probe/'];

export const experiment: Experiment = {
  about:
    'eight processes lock and write safely while etcd members are killed, paused, and partitioned',
  needs: {
    etcd: 'etcd-server',
    etcdctl: 'etcd-client',
    // Network namespaces need root.
    ...(process.getuid?.() === 0 && NETWORK_NEEDS),
  },
  async run(context) {
    const setup = await prepare(context);
    const rounds = Number(context.options.rounds ?? (context.long ? LONG_ROUNDS : 1));
    await waitForProgress(setup.workers);
    for (let i = 0; i < rounds; i++) {
      await pauseHolder(setup);
      await injectFault(setup, 'leader killed', killLeader);
      await injectFault(setup, 'leader stopped', stopLeader);
      if (setup.network) {
        await injectFault(setup, `${PARTITIONS[i % 4]!.name} cut off`, PARTITIONS[i % 4]!.run);
      }
    }
    await setup.workers.stop();
    await setup.probe.stop();
    setup.workers.end();
    return await verify(setup, rounds);
  },
};

interface Setup {
  readonly context: Context;
  readonly network: Network | undefined;
  /** The current process of each member. */
  readonly servers: Etcd[];
  readonly members: Members;
  readonly workers: WorkerPool;
  readonly kv: Kv;
  readonly probe: Probe;
  readonly consumers: readonly Consumer[];
  readonly from: number;
  readonly backMs: { readonly writes: number[]; readonly locks: number[] };
}

async function prepare(context: Context): Promise<Setup> {
  const network = Network.create(3);
  context.cleanup(() => network?.remove());
  if (!network) context.log('skipping partitions: network namespaces need root');
  const cluster = await startEtcdCluster(3, network ? { locations: network.locations } : {});
  const servers = [...cluster.members];
  context.cleanup(() => Promise.all(servers.map((server) => server.stop())));
  const url = etcdUrl(...cluster.members);
  const members = new Members(cluster.urls);
  const openClient = async (): Promise<Kv> => {
    const kv = await openKv(url);
    context.cleanup(() => kv.close());
    return kv;
  };
  const kv = await openClient();
  const from = (await readRevision(kv)) + 1;
  const consumers = [new Consumer(kv, from), new Consumer(await openClient(), from)];
  const workers = new WorkerPool();
  context.cleanup(() => workers.end());
  await workers.start('etcd', CLIENTS);
  await workers.phase(url, TTL_MS);
  const probe = new Probe(await openClient());
  context.cleanup(() => probe.stop());
  const backMs = { writes: [], locks: [] };
  return { context, network, servers, members, workers, kv, probe, consumers, from, backMs };
}

/** Injects a fault, and returns when it happened and a function that undoes it. */
type FaultInjector = (
  setup: Setup,
) => Promise<{ readonly faultAt: number; readonly undo: () => unknown }>;

async function injectFault(setup: Setup, name: string, inject: FaultInjector): Promise<void> {
  const { members, probe, workers, backMs, context } = setup;
  await members.ready();
  await waitForProgress(workers);
  const before = await members.leader();
  const { faultAt, undo } = await inject(setup);
  const acknowledgedBefore = workers.tally.acknowledged.length;
  // A follower's failure doesn't cause an election, so in that case we measure from the fault.
  const electing = members
    .leader(before.term, 6_000)
    .then(() => performance.now())
    .catch(() => faultAt);
  const [electedAt, served, locked] = await Promise.all([
    electing,
    probe.servedAfter(faultAt),
    nextLockAt(workers, acknowledgedBefore),
  ]);
  await pause(Math.max(0, faultAt + TTL_MS + 1_000 - performance.now()));
  await undo();
  await members.ready();
  backMs.writes.push(Math.max(0, served - electedAt));
  backMs.locks.push(Math.max(0, locked - electedAt));
  const since = (at: number): string => `${Math.round(at - faultAt)} ms`;
  context.log(
    `${name}: elected after ${since(electedAt)}, first write ${since(served)}, first lock ${since(locked)}; ` +
      `${workers.tally.acknowledged.length} turns so far`,
  );
}

const killLeader: FaultInjector = async ({ members, servers }) => {
  const { member } = await members.leader();
  const faultAt = performance.now();
  await servers[member]!.kill();
  return {
    faultAt,
    undo: async () => {
      servers[member] = await servers[member]!.restart();
    },
  };
};

const stopLeader: FaultInjector = async ({ members, servers }) => {
  const { member } = await members.leader();
  servers[member]!.signal('SIGSTOP');
  return { faultAt: performance.now(), undo: () => servers[member]!.signal('SIGCONT') };
};

/**
 * The partitions to test. Each cuts a member off from everything (`wire`), or only from the other
 * members (`peers`) so that clients can still reach it.
 */
const PARTITIONS: readonly { readonly name: string; readonly run: FaultInjector }[] = [
  { name: 'leader', run: partition(true, 'wire') },
  { name: 'follower', run: partition(false, 'peers') },
  { name: 'leader from the others', run: partition(true, 'peers') },
  { name: 'follower', run: partition(false, 'wire') },
];

type Cut = 'wire' | 'peers';

function partition(leading: boolean, how: Cut): FaultInjector {
  return async ({ members, network, servers }) => {
    const { member: leader } = await members.leader();
    const member = leading ? leader : (leader + 1) % servers.length;
    if (how === 'wire') network?.cutWire(member);
    else network?.partition([member]);
    return { faultAt: performance.now(), undo: () => network?.heal() };
  };
}

/** Pauses a holder between faults, so that the pause isn't mistaken for a slow election. */
async function pauseHolder({ workers }: Setup): Promise<void> {
  workers.pauseHolder(PAUSE_MS);
  await pause(PAUSE_MS);
  await waitForProgress(workers);
}

/** Waits until the clients are making progress, so that every fault hits them under load. */
async function waitForProgress(workers: WorkerPool): Promise<void> {
  const wanted = workers.tally.acknowledged.length + 10;
  for (let i = 0; i < 400 && workers.tally.acknowledged.length < wanted; i++) await pause(25);
}

async function nextLockAt(workers: WorkerPool, acknowledgedBefore: number): Promise<number> {
  for (let i = 0; i < 2_000 && workers.tally.acknowledged.length <= acknowledgedBefore; i++)
    await pause(10);
  return performance.now();
}

/**
 * Checks the acknowledged writes and the watch events against the cluster's actual contents.
 * `etcdctl` provides the expected history.
 */
async function verify(setup: Setup, rounds: number): Promise<Report> {
  const { workers, kv, probe, servers, consumers, from, backMs } = setup;
  const { tally, lost } = workers;
  const found = new Map<string, number>();
  let last = 0;
  for (const prefix of KEYS) {
    for (const { key, version, modRevision } of await readKeys(kv, prefixRange(utf8(prefix)))) {
      found.set(text(key), version);
      last = Math.max(last, modRevision);
    }
  }
  const acknowledged = [...tally.acknowledged, ...probe.acknowledged];
  const missing = acknowledged.filter((key) => !found.has(key)).length;
  const duplicates = [...found.values()].filter((version) => version !== 1).length;
  const expected = await readHistory(servers[0]!.url, from, last);
  let faultyWatches = 0;
  for (const consumer of consumers) {
    for (let i = 0; i < 200 && consumer.revision < last; i++) await pause(50);
    const reported = consumer.events.filter((line) => Number(line.split(' ')[0]) <= last);
    const upTo = expected.filter((line) => Number(line.split(' ')[0]) <= last);
    if (reported.join('\n') !== upTo.join('\n')) faultyWatches++;
    await consumer.stop();
  }
  const slowest = Math.round(Math.max(...backMs.writes));
  const errors = [...tally.errors, ...probe.errors];
  const mustBeZero = [
    tally.staleAccepted,
    lost.guarded,
    missing,
    duplicates,
    faultyWatches,
    errors.length,
  ];
  const ok = mustBeZero.every((count) => count === 0) && tally.refused > 0 && lost.open > 0;
  return {
    ok,
    meetsTargets: slowest <= BACK_MS_MAX,
    results: {
      'etcd version': etcdVersion(),
      'leaders killed': rounds,
      'leaders stopped past the TTL': rounds,
      'members cut off': setup.network ? rounds : 'skipped: needs root for network namespaces',
      'holders stopped past their lease': tally.pauses,
      'writes accepted': tally.accepted,
      'stale writes rejected': tally.refused,
      'stale writes accepted': tally.staleAccepted,
      'updates lost': lost.guarded,
      'writes acknowledged': acknowledged.length,
      'acknowledged writes lost': missing,
      'writes applied twice': duplicates,
      'outcomes left unknown': tally.unknown,
      'events per watch': expected.length,
      'watches with missing, duplicate or reordered events': faultyWatches,
      'ms from election to the first write, at most': slowest,
      'ms from election to the first lock, at most': Math.round(Math.max(...backMs.locks)),
      'unexpected errors': errors.slice(0, 3).join(' | ') || 0,
    },
    control: { broke: lost.open > 0, 'updates lost without the token': lost.open },
  };
}
