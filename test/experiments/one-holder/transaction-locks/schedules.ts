/**
 * Two scripted interleavings in which a lease conflicts with a transaction lock. Each depends on
 * one check in the SQL, so it runs with and without that check. Both are repeated for each route
 * and isolation level that the lease can use, with separate lock names.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { stopProcess } from '#support/servers/daemon.ts';
import { connect } from '../../../../packages/holdfast/src/index.ts';
import type { Run, Worker } from './fleet.ts';
import { ISOLATIONS, type Job } from './messages.ts';
import { query, type World } from './world.ts';

interface Case {
  readonly lease: Omit<Job, 'delay'>;
  readonly leaseHolder: Worker;
  readonly transactionHolder: Worker;
}

/** A text replacement in one of the installed SQL functions. */
type Edit = readonly [routine: string, piece: string, replacement: string];

export interface Schedule {
  run(world: World, cases: readonly Case[]): Promise<void>;
  /** The control's edits, which remove the check that this interleaving depends on. */
  readonly edits: readonly Edit[];
  readonly harm: 'holders that overlap' | 'updates lost';
}

export const SCHEDULES: Readonly<Record<string, Schedule>> = {
  'lock requests wait for a transaction lock': {
    run: requestDuringTransaction,
    edits: [
      [
        'holdfast.exclude_transactions',
        'pg_try_advisory_xact_lock_shared("holdfast".advisory_key(queue))',
        'true',
      ],
      [
        'holdfast.apply_plain',
        'pg_try_advisory_xact_lock_shared("holdfast".advisory_key(queue))',
        'true',
      ],
    ],
    harm: 'holders that overlap',
  },
  'the guard requires the lock request': {
    run: writeAfterTransaction,
    edits: [
      [
        'holdfast_guard.begin_fenced',
        'holdfast_guard.require_lock_request(lock, name, token, pinned)',
        'true',
      ],
      [
        'holdfast_guard.begin_uncontended',
        'holdfast_guard.require_lock_request(lock, name, token, backend_id)',
        'true',
      ],
    ],
    harm: 'updates lost',
  },
};

/** Long enough for a waiting lock request to poll several times. */
const POLLS_MS = 300;

/**
 * Runs an interleaving on each route and isolation level. Returns the number of cases, and the jobs
 * that ran.
 */
export async function runSchedule(world: World, { run }: Schedule): Promise<[number, Run[]]> {
  const { fleet, workers } = world;
  const first = fleet.runs.length;
  const cases = [0, 1].flatMap((i) =>
    ISOLATIONS.map((isolation): Case => {
      const names = [`${first}/${workers[i]!.route}/${isolation}`] as const;
      const lease = { kind: 'lease', names, isolation, isSerialized: true } as const;
      return { lease, leaseHolder: workers[i]!, transactionHolder: workers[3 - i]! };
    }),
  );
  await run(world, cases);
  return [cases.length, fleet.runs.slice(first)];
}

/** Edits the database's SQL functions, runs the callback, and then restores them. */
export async function withEdits<T>(
  world: World,
  edits: readonly Edit[],
  callback: () => Promise<T>,
): Promise<T> {
  const originals: string[] = [];
  for (const [routine, piece, replacement] of edits) {
    const [row] = await query<{ sql: string }>(
      world,
      `select pg_get_functiondef('${routine}'::regproc) as sql`,
    );
    if (!row!.sql.includes(piece)) throw new Error(`${routine} does not contain ${piece}`);
    originals.push(row!.sql);
    await query(world, row!.sql.replace(piece, replacement));
  }
  const result = await callback();
  for (const sql of originals) await query(world, sql);
  return result;
}

/** Requests a lease while a healthy transaction holds the same lock. */
async function requestDuringTransaction(world: World, cases: readonly Case[]): Promise<void> {
  const { fleet } = world;
  const transactions = await Promise.all(cases.map((one) => holdInTransaction(world, one)));
  const leases = cases.map(({ lease, leaseHolder }) =>
    fleet.start(leaseHolder, { ...lease, delay: 'gate' }),
  );
  const names = cases.map(({ lease }) => `'${lease.names[0]}'`);
  // Wait until each lease is blocked. Normally it waits in the queue, but in the control it's
  // granted too early and waits in `withFence` instead.
  const waiters = `select from holdfast.lock_request where name in (${names}) and state = 'waiting'
    union all select from pg_locks where locktype = 'advisory' and not granted`;
  await fleet.until(
    async () => (await query(world, waiters)).length >= cases.length,
    'the lock requests',
  );
  await pause(POLLS_MS);
  await Promise.all(
    [...transactions, ...leases].map((run) => finishAs(world, run, 'acknowledged')),
  );
}

/**
 * Pauses a lease holder past its TTL, after its read. Meanwhile, another process writes under a
 * transaction lock, which doesn't advance the high-water mark.
 */
async function writeAfterTransaction(world: World, cases: readonly Case[]): Promise<void> {
  const { fleet, server } = world;
  const leases = await Promise.all(
    cases.map((one) => fleet.startUntilGate(one.leaseHolder, one.lease)),
  );
  const paused = new Set(cases.map(({ leaseHolder }) => leaseHolder.child));
  for (const { pid } of paused) await stopProcess(pid!);
  await using locks = await connect(server.url, { waitTimeout: '30s', log: () => {} });
  // Wait for the lease to expire without going through the guard, whose `withLock` would take a
  // lease and advance the high-water mark.
  await Promise.all(cases.map(({ lease }) => locks.withLock(lease.names[0], () => {})));
  const transactions = await Promise.all(cases.map((one) => holdInTransaction(world, one)));
  await Promise.all(transactions.map((run) => finishAs(world, run, 'acknowledged')));
  for (const child of paused) child.kill('SIGCONT');
  await Promise.all(leases.map((run) => finishAs(world, run, 'acknowledged', 'stale-token')));
}

async function holdInTransaction(
  { fleet }: World,
  { lease, transactionHolder }: Case,
): Promise<Run> {
  const job = { kind: 'withLock', names: lease.names, isolation: 'read committed' } as const;
  const run = await fleet.startUntilGate(transactionHolder, job);
  if (!run.gate?.isTransactionLock) throw new Error(`no transaction lock holds ${lease.names}`);
  return run;
}

async function finishAs({ fleet }: World, run: Run, ...wanted: readonly string[]): Promise<void> {
  const result = await fleet.finish(run);
  if (wanted.includes(result.outcome === 'acknowledged' ? result.outcome : result.code)) return;
  throw new Error(`the job on ${run.job.names} has failed: ${JSON.stringify(result)}`);
}
