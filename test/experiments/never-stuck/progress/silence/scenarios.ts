/** What the faulty replica is doing when the fault strikes, and how a healthy replica follows it. */
import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import type { Leadership } from '../../../../../packages/holdfast/src/index.ts';
import { DEFAULT_TTL_MS } from '../scene.ts';
import type { Replica } from './replica.ts';

export const PAGES = ['page 0', 'page 1', 'page 2'];

export interface Stage {
  /** The name of this case's lock, election, or job. */
  readonly name: string;
  readonly faulty: Replica;
  readonly healthy: Replica;
  readonly timeoutMs: number | undefined;
  /** Runs the call whose requests are the scenario's steps. Only the first one counts. */
  watch<T>(call: () => Promise<T>): Promise<T>;
  /** Resolves when the faulty replica next sends a request. */
  nextRequest(): Promise<unknown>;
  /** Gives `call` a callback that inserts a row, and remembers the outcome that it reports. */
  write(
    replica: Replica,
    row: string,
    call: (callback: Callback) => Promise<unknown>,
  ): Promise<unknown>;
}

type Callback = (tx: unknown) => PromiseLike<unknown>;

/** Starts the faulty replica. Returns a function that resolves once the healthy one has proceeded. */
type Scenario = (stage: Stage) => () => Promise<unknown>;

export const SCENARIOS = {
  withLock: (stage) => lock(stage, {}),
  // On PostgreSQL, a call only takes a lease instead of a transaction lock if it has a reason to.
  'withLock with a lease': (stage) => lock(stage, { ttl: DEFAULT_TTL_MS }),
  withFence: (stage) =>
    lead(stage, (leadership) => stage.watch(() => fence(stage, stage.faulty, leadership))),
  renewal: (stage) =>
    lead(stage, async ({ signal }) => {
      // An idle leader only sends renewals. It stays for a TTL after the first one, which is long
      // enough to either renew on another connection or lose the leadership.
      await stage.watch(stage.nextRequest);
      await pause(DEFAULT_TTL_MS, undefined, { signal });
    }),
  checkpoint,
} satisfies Record<string, Scenario>;

function lock({ name, faulty, healthy, timeoutMs, watch, write }: Stage, options: object) {
  const run = (replica: Replica) =>
    write(replica, 'row', (insert) =>
      replica.holdfast.withLock(name, insert, { ...options, holdTimeout: timeoutMs }),
    );
  watch(() => run(faulty)).catch(() => {});
  return () => run(healthy);
}

function fence(
  { timeoutMs, write }: Stage,
  replica: Replica,
  leadership: Leadership,
): Promise<unknown> {
  const options = { waitTimeout: timeoutMs, holdTimeout: timeoutMs };
  return write(replica, 'row', (insert) => replica.holdfast.withFence(leadership, insert, options));
}

/** The faulty replica leads for one term, and the healthy replica then writes as the next leader. */
function lead(stage: Stage, act: (leadership: Leadership) => Promise<unknown>) {
  const { name, faulty, healthy } = stage;
  const ended = new AbortController();
  let first: Leadership | undefined;
  const leadOnce = async (leadership: Leadership): Promise<void> => {
    first = leadership;
    await act(leadership).catch(() => {});
    ended.abort();
  };
  faulty.holdfast
    .election(name)
    .lead(leadOnce, { signal: ended.signal })
    .catch(() => {});
  return async () => {
    let hasOverlap = false;
    await healthy.holdfast.election(name).lead((leadership) => {
      hasOverlap ||= first!.held;
      return fence(stage, healthy, leadership);
    });
    assert(!hasOverlap, 'both replicas were the leader');
  };
}

/** The faulty replica starts a job, and the healthy replica waits until either has finished it. */
function checkpoint({ name, faulty, healthy, timeoutMs, watch, write }: Stage) {
  const define = (replica: Replica) =>
    replica.holdfast.defineJob(
      name,
      async (_: null, job) => {
        for (let page = job.checkpoint; page < PAGES.length; page++) {
          const save = () =>
            write(replica, PAGES[page]!, (insert) => job.saveCheckpoint(page + 1, insert));
          await (page === 1 ? watch(save) : save());
        }
      },
      { initialCheckpoint: 0, timeout: timeoutMs },
    );
  define(faulty)
    .enqueue(null, { id: name })
    .catch(() => {});
  return () => define(healthy).enqueueAndWait(null, { id: name });
}
