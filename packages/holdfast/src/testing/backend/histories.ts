/**
 * Compares a backend with the reference state machine on random sequences of operations
 * (histories). Requests are aborted, duplicated, and delayed, and responses are lost. Steps run
 * sequentially, so each has exactly one correct result.
 */
import assert from 'node:assert/strict';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import type { Batch, Result } from '../../backend/contract.ts';
import { type Random, seededRandom } from '../../base/random.ts';
import { replay } from './cases/records.ts';
import type { OpenBackendFixture } from './fixture.ts';
import { describeLockRequests, Model } from './model.ts';
import {
  expectLost,
  retry,
  type TestSession,
  type TestStore,
  withoutNotices,
  withStore,
} from './test-store.ts';
import { Workload } from './workload.ts';

export interface HistoryOptions {
  readonly open: OpenBackendFixture;
  readonly histories: number;
  /** The seed for the first history. If a history fails, the error includes its seed. */
  readonly seed: number;
  /** How many histories run concurrently. Defaults to 4. */
  readonly parallel?: number | undefined;
}

/** How many times each fault and each result occurred. */
export type Counts = Record<string, number>;

export const FAULTS = [
  'request aborted',
  'concurrent duplicate',
  'retry after a lost response',
  'delayed duplicate',
  'session ended',
] as const;
const STEPS = 24;

/** Throws at the first mismatch. The error includes the seed and the steps that led to it. */
export async function compareWithMachine(options: HistoryOptions): Promise<Counts> {
  const counts: Counts = {};
  await forEachHistory(options, async (store, random) => {
    const sessions = [await store.session(), await store.session(), await store.session()];
    await new History(store, sessions, { random, counts }).run();
  });
  return counts;
}

export async function forEachHistory(
  { open, histories, seed, parallel = 4 }: HistoryOptions,
  run: (store: TestStore, random: Random) => Promise<void>,
): Promise<void> {
  let next = seed;
  let failure: Error | undefined;
  const work = async (): Promise<void> => {
    while (next < seed + histories && !failure) {
      const own = next++;
      await withStore(await open({ isAlone: false }), (store) =>
        run(store, seededRandom(own)),
      ).catch((error: Error) => {
        failure ??= new Error(`seed ${own}: ${error.message}`);
      });
    }
  };
  await Promise.all(Array.from({ length: parallel }, work));
  if (failure) throw failure;
}

interface Sent {
  readonly session: TestSession;
  readonly batch: Batch;
  readonly results: readonly Result[];
}

class History {
  readonly #store: TestStore;
  readonly #random: Random;
  readonly #counts: Counts;
  readonly #model: Model;
  readonly #workload: Workload;
  readonly #sent: Sent[] = [];
  readonly #log: string[] = [];
  #live: readonly TestSession[];

  constructor(
    store: TestStore,
    sessions: readonly TestSession[],
    { random, counts }: { random: Random; counts: Counts },
  ) {
    this.#store = store;
    this.#live = sessions;
    this.#random = random;
    this.#counts = counts;
    this.#model = new Model(sessions.map(({ id }) => id));
    this.#workload = new Workload(store, random);
  }

  async run(): Promise<void> {
    for (const session of this.#live) session.listen();
    // A backend may use different code paths while a name has subscribers.
    const checkFollowers = this.#random.chance(0.3) ? this.#follow() : undefined;
    try {
      for (let step = 1; step <= STEPS; step++) {
        await this.#step();
        await this.#checkNotices();
        if (step % 4 === 0) await this.#checkState();
      }
      await checkFollowers?.();
    } catch (error) {
      throw new Error(`${error}\nafter these steps:\n${this.#log.join('\n')}`);
    }
  }

  #step(): Promise<void> {
    const random = this.#random;
    if (this.#sent.length > 0 && random.chance(0.2))
      return this.#sendCopy(random.pick(this.#sent.slice(-8)));
    const session = random.pick(this.#live);
    return this.#live.length > 1 && random.chance(0.04)
      ? this.#end(session)
      : this.#sendNew(session);
  }

  async #sendNew(session: TestSession): Promise<void> {
    const length = this.#random.pick([1, 1, 2, 5]);
    const batch = session.batch(...Array.from({ length }, () => this.#workload.next(session)));
    this.#log.push(JSON.stringify(batch));
    const results = await this.#transmit(session, batch);
    this.#log.push(`  ${JSON.stringify(results)}`);
    this.#sent.push({ session, batch, results });
    for (const [at, operation] of batch.operations.entries()) {
      this.#model.apply(session.id, operation, results[at]!);
      this.#workload.learn(session, operation, results[at]!);
      this.#count(`${operation.type}: ${results[at]!.type}`);
    }
  }

  async #transmit(session: TestSession, batch: Batch): Promise<readonly Result[]> {
    if (this.#random.chance(0.1)) {
      this.#noteFault('request aborted');
      const controller = new AbortController();
      session.backend.apply(batch, controller.signal).catch(() => {});
      if (this.#random.chance(0.5)) await nextTurn();
      controller.abort();
    }
    if (!this.#random.chance(0.1)) return await session.send(batch);
    this.#noteFault('concurrent duplicate');
    const [one, other] = await Promise.all([session.send(batch), session.send(batch)]);
    assert.deepEqual(withoutNotices(one), withoutNotices(other));
    return one;
  }

  async #sendCopy(sent: Sent): Promise<void> {
    const { session, batch, results } = sent;
    const isLast =
      this.#live.includes(session) &&
      this.#sent.findLast((one) => one.session === session) === sent;
    this.#noteFault(
      isLast ? 'retry after a lost response' : 'delayed duplicate',
      `${session.id}, batch ${batch.number}`,
    );
    if (isLast)
      assert.deepEqual(withoutNotices(await session.send(batch)), withoutNotices(results));
    else await expectLost(session.send(batch));
  }

  async #end(session: TestSession): Promise<void> {
    this.#noteFault('session ended', session.id);
    await session.end();
    this.#model.end(session.id);
    this.#live = this.#live.filter((one) => one !== session);
    await expectLost(session.renew());
  }

  async #checkNotices(): Promise<void> {
    for (const session of this.#live) {
      for (const due of this.#model.notices(session.id)) {
        // A successful move already tells the session that it holds the lock.
        const isMoved = this.#workload.find(session, due.id)!.holds[0]!.generation > 0;
        if (due.state === 'held' && isMoved) continue;
        const notice = await session.waitForNotice(due);
        if (notice.state === 'ended' && due.state === 'ended' && due.note)
          assert.equal(notice.note, due.note);
      }
      for (const notice of session.notices) {
        if (!this.#workload.find(session, notice.id)?.isReleased)
          this.#model.checkNotice(session.id, notice);
      }
    }
  }

  async #checkState(): Promise<void> {
    const { names } = this.#workload;
    const { other, fixture } = this.#store;
    const query = this.#random.chance(0.5)
      ? { exactly: names }
      : { prefix: fixture.namespace, limit: 10 };
    const [queues, records] = await Promise.all([
      retry(() => other.queues(query)),
      retry(() => other.records(query)),
    ]);
    this.#model.checkQueues(names, queues.items);
    this.#model.checkRecords(names, records.items);
    for (const { name, holders } of queues.items) {
      for (const { token, mode, slot } of holders) {
        assert.equal(
          slot !== undefined,
          typeof mode === 'object',
          'Permits must have a slot, and other lock requests must not.',
        );
        const { session, id } = this.#workload.lockRequests.find(({ holds }) =>
          holds.some((hold) => hold.name === name && hold.token === token),
        )!;
        const notice = session.findNotice({ id, name, state: 'held' });
        if (notice?.state === 'held')
          assert.equal(notice.slot, slot, 'A permit must keep the slot that its notice reported.');
      }
    }
  }

  /** Opens the streams, and returns a function that waits for them to match the model. */
  #follow(): () => Promise<void> {
    const store = this.#store;
    const states = store.follow((signal) => store.other.followHolders(store.a, signal)).items;
    const updates = store.follow((signal) =>
      store.other.followRecords(store.name(''), signal),
    ).items;
    return async () => {
      const holders = describeLockRequests(this.#model.queues([store.a])[0]?.holders ?? []);
      const records = new Map(
        this.#model.records(this.#workload.names).map((record) => [record.key, record]),
      );
      await store.until(
        () => isDeepStrictEqual(describeLockRequests(states.at(-1) ?? []), holders),
        'followHolders to catch up',
      );
      await store.until(
        () => isDeepStrictEqual(replay(updates), records),
        'followRecords to catch up',
      );
    };
  }

  #noteFault(fault: (typeof FAULTS)[number], detail = ''): void {
    this.#log.push(`${fault} ${detail}`);
    this.#count(fault);
  }

  #count(what: string): void {
    this.#counts[what] = (this.#counts[what] ?? 0) + 1;
  }
}
