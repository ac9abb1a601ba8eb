/**
 * Runs three clients that use every primitive concurrently, on a connection that delivers every
 * request twice. After all duplicates have arrived, nothing that was released or abandoned may
 * remain in the store.
 */
import { randomUUID } from 'node:crypto';
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises';
import type { Backend, StoredRecord } from '../../../../packages/holdfast/src/backend/contract.ts';
import { ManualClock, sleep } from '../../../../packages/holdfast/src/base/clock.ts';
import { refProcess, unrefProcess } from '../../../../packages/holdfast/src/base/node/system.ts';
import { type Random, seededRandom } from '../../../../packages/holdfast/src/base/random.ts';
import { LockClient } from '../../../../packages/holdfast/src/client/client.ts';
import type { ShareRecord } from '../../../../packages/holdfast/src/client/primitives/stock.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';
import { LATE_MS_MAX, type Store, Traffic } from './stores.ts';

export interface LateResult {
  readonly violations: readonly string[];
  readonly calls: number;
  readonly refused: number;
  readonly lateCopies: number;
}

const CLIENTS = 3;
const CALLS = 10;
const PERMITS = 2;
const SEATS = 20;
/**
 * Longer than a run, so that an expiring session can't clean up the leftovers we're looking for.
 */
const TTL_MS = 3_600_000;
/** With a real server, simulated time advances at most this much per real millisecond. */
const SERVER_STEP_MS = 1_000;
/**
 * How long to wait for the clients' summary records to expire. They have a TTL of six seconds, so
 * one that's still there after this long is a violation.
 */
const EXPIRY_MS_MAX = 15_000;

/** Keys that may remain in the store. */
const KEPT = /^\.holdfast\/(counter|unique|barrier|stock|farewell)\/|^cell$/;

interface Held {
  readonly held: boolean;
  release(): Promise<void>;
}

interface Limits {
  readonly waitTimeout?: number;
  readonly signal?: AbortSignal;
}

export async function runLate(
  seed: number,
  { open, isRealTime }: Store,
  releaseInBackground = false,
): Promise<LateResult> {
  const clock = new ManualClock();
  const random = seededRandom(seed);
  const traffic = new Traffic(clock, random.fork());
  const { backend, connect } = await open(traffic);
  const namespace = `late-${randomUUID()}/`;
  const options = { clock, namespace, ttl: TTL_MS, log: () => {}, releaseInBackground };
  const clients = Array.from(
    { length: CLIENTS },
    (_, i) => new LockClient(connect(), { ...options, random: random.fork(), holder: `p${i}` }),
  );
  const run = new Run(seed, clock, random.fork());
  await new LockClient(backend, options).stock('seats').add(SEATS);
  /**
   * Advances the clock until `done` returns true. It lets the backend respond to pending requests
   * before each timer fires.
   */
  const advance = async (done: () => boolean, untilMs: number): Promise<void> => {
    for (;;) {
      do await nextTurn();
      while (traffic.pending > 0);
      await (isRealTime ? pause(1) : nextTurn());
      const next = clock.nextAlarmAt();
      if (done() || next === undefined || next > untilMs) return;
      clock.advanceTo(isRealTime ? Math.min(next, clock.now() + SERVER_STEP_MS) : next);
    }
  };
  const over = { tasks: 0 };
  for (const client of clients) void run.work(client).finally(() => over.tasks++);
  await advance(() => over.tasks === CLIENTS, clock.now() + 3_000_000);
  if (over.tasks < CLIENTS) run.violate(`${CLIENTS - over.tasks} clients still wait`);
  await advance(() => false, clock.now() + 2 * LATE_MS_MAX);
  refProcess();
  if (isRealTime) await letSummariesExpire(backend, namespace);
  await run
    .checkStore(backend, namespace)
    .finally(() => backend.close())
    .finally(unrefProcess);
  return {
    violations: run.violations,
    calls: run.calls,
    refused: run.refused,
    lateCopies: traffic.lateCopies,
  };
}

/**
 * Waits for the clients' summary records to expire. A real server expires them by its own clock,
 * which is far behind our simulated one.
 */
async function letSummariesExpire(backend: Backend, namespace: string): Promise<void> {
  const query = { prefix: `${namespace}.holdfast/summary/`, limit: 1 };
  const untilMs = performance.now() + EXPIRY_MS_MAX;
  while ((await backend.records(query)).items.length > 0 && performance.now() < untilMs)
    await pause(200);
}

class Run {
  readonly violations: string[] = [];
  readonly #seed: number;
  readonly #clock: ManualClock;
  readonly #random: Random;
  /**
   * In every fourth run, the clients only campaign, in quick succession. That's the only workload
   * that can produce two leaders at once.
   */
  readonly #isElection: boolean;
  readonly #holders = new Map<string, Set<Held>>();
  /** The client whose claim on the unique name was confirmed, and who hasn't released it yet. */
  #owner: string | undefined;
  #counted = 0;
  #possiblyCounted = 0;
  readonly #rejectedValues = new Set<string>();
  /** Clients that may own the unique name, because their claim failed with an unknown outcome. */
  readonly #possibleOwners = new Set<string>();
  #seatsSold = 0;
  /**
   * Clients that have closed. They may not have had time to return the seats from a failed call.
   */
  readonly #closed = new Set<string>();
  calls = 0;
  refused = 0;

  constructor(seed: number, clock: ManualClock, random: Random) {
    this.#seed = seed;
    this.#clock = clock;
    this.#random = random;
    this.#isElection = seed % 4 === 0;
  }

  /** Picks how long to wait between two calls, or how long to hold a lock. */
  #pauseMs(random: Random): number {
    return random.next() * (this.#isElection ? 60 : 2_500);
  }

  violate(what: string): void {
    this.violations.push(`seed ${this.#seed}, ${Math.round(this.#clock.now())} ms: ${what}`);
  }

  async work(client: LockClient): Promise<void> {
    const random = this.#random.fork();
    // Some clients make just one call, so their session is over before the first duplicates arrive.
    const calls = random.chance(0.3) ? 1 : CALLS;
    for (let i = 0; i < calls; i++) {
      await sleep(this.#clock, this.#pauseMs(random));
      this.calls++;
      try {
        await this.#call(client, random, `${client.identity.holder}-${i}`);
      } catch (error) {
        this.refused++;
        if (!HoldfastError.is(error) || error.code === 'internal') this.violate(String(error));
      }
    }
    // Close some of the clients, so that duplicate requests arrive after their session has ended.
    if (random.chance(0.5)) {
      this.#closed.add(client.identity.holder);
      await client.close();
    }
  }

  #call(client: LockClient, random: Random, id: string): Promise<unknown> {
    const election = client.election('election');
    if (this.#isElection) return this.#hold('leader', 1, election.campaign(), random);
    const limits = this.#limits(random);
    const hold = (name: string, max: number, asking: Promise<Held | undefined>) =>
      this.#hold(name, max, asking, random);
    const calls: (() => Promise<unknown>)[] = [
      () => hold('lock', 1, client.acquire('lock', limits)),
      // Two lock requests made in the same event loop turn are sent in one batch.
      () =>
        Promise.all([
          client.withLock(id, () => {}),
          hold('lock', 1, client.acquire('lock', limits)),
        ]),
      () => hold('lock', 1, client.tryAcquire('lock')),
      // A background release is sent in the same batch as the next lock request.
      async () => {
        for (let turn = 0; turn < 2; turn++)
          await client.withLock(
            'lock',
            (grant) => this.#keep({ name: 'lock', max: 1, grant }, random),
            limits,
          );
      },
      async () => {
        await client.withLock(id, () => {});
        if (!(await client.tryWithLock(id, () => {})).ran)
          this.violate(`"${id}" was taken after its release`);
      },
      () => hold('lock', 1, client.acquire(['lock', 'other'], limits)),
      () => hold('write', 1, client.readWriteLock('rw').acquire('write', limits)),
      () => hold('permit', PERMITS, client.semaphore('s', PERMITS).acquire(limits)),
      () => hold('permit', PERMITS, client.semaphore('s', PERMITS).tryAcquire()),
      () => hold('leader', 1, election.campaign(limits)),
      () => hold('leader', 1, election.campaign()),
      () => hold('member', CLIENTS, client.group('group').join(limits)),
      () => this.#once(client, id, limits),
      () => this.#count(client, limits),
      () => this.#set(client, id, limits),
      () => this.#sell(client, random, limits),
      () => client.barrier('gate').hold(limits),
      () => client.barrier('gate').release(limits),
    ];
    return random.pick(calls)();
  }

  /**
   * Gives half of the calls a timeout. Most of these timeouts expire while a request is in flight.
   */
  #limits(random: Random): Limits {
    if (random.chance(0.5)) return {};
    const ms = random.next() * random.pick([15, 60, 3_000]);
    if (random.chance(0.5)) return { waitTimeout: ms };
    const controller = new AbortController();
    this.#clock.wakeAt(this.#clock.now() + ms, () => controller.abort());
    return { signal: controller.signal };
  }

  async #hold(
    name: string,
    max: number,
    asking: Promise<Held | undefined>,
    random: Random,
  ): Promise<void> {
    const grant = await asking;
    if (!grant) return;
    await this.#keep({ name, max, grant }, random);
    await grant.release();
  }

  /** Keeps a grant for a while, and checks that its name has at most `max` holders. */
  async #keep(
    { name, max, grant }: { name: string; max: number; grant: Held },
    random: Random,
  ): Promise<void> {
    const holders = this.#holders.get(name) ?? new Set<Held>();
    this.#holders.set(name, holders);
    holders.add(grant);
    if (holders.size > max) this.violate(`${holders.size} holders of "${name}"`);
    await sleep(this.#clock, this.#pauseMs(random));
    if (!grant.held) this.violate(`a grant on "${name}" was lost`);
    holders.delete(grant);
  }

  async #once(client: LockClient, id: string, limits: Limits): Promise<void> {
    const name = client.unique('name');
    await name.claim(id, limits).catch((error: HoldfastError) => {
      if (error.outcome === 'unknown') this.#possibleOwners.add(id);
      throw error;
    });
    if (this.#owner) this.violate(`"${id}" claimed what "${this.#owner}" still owns`);
    this.#owner = id;
    await sleep(this.#clock, 500);
    const owner = await name.owner();
    if (owner?.by !== id) this.violate(`"${owner?.by}" owns what "${id}" claimed`);
    this.#owner = undefined;
    if (!(await name.release(id))) this.violate(`"${id}" could not give up what it owns`);
  }

  async #count(client: LockClient, limits: Limits): Promise<void> {
    try {
      await client.counter('count').add(1, limits);
      this.#counted++;
    } catch (error) {
      if ((error as HoldfastError).outcome === 'unknown') this.#possiblyCounted++;
      throw error;
    }
  }

  async #sell(client: LockClient, random: Random, limits: Limits): Promise<void> {
    const seats = client.stock('seats');
    const share = await seats.share(random.integer(0, 9), limits);
    try {
      if (share.take()) this.#seatsSold++;
      await seats.refill(share, 3, limits);
      if (share.take()) this.#seatsSold++;
    } finally {
      await seats.release(share);
    }
  }

  async #set(client: LockClient, id: string, limits: Limits): Promise<void> {
    const cell = client.cell('cell');
    const version = this.#random.chance(0.5) ? 0 : ((await cell.get())?.version ?? 0);
    const set = await cell.compareAndSet(version, id, limits);
    if (set === undefined) this.#rejectedValues.add(id);
    else if (this.#random.chance(0.5)) {
      await client.transact((transaction) => transaction.delete('cell'));
    }
  }

  /**
   * Checks that no lock request remains in the store, because every one was released or abandoned.
   */
  async checkStore(backend: Backend, prefix: string): Promise<void> {
    const query = { prefix, limit: 1_000 };
    for (const { name, holders, waiters } of (await backend.queues(query)).items) {
      for (const { holder } of [...holders, ...waiters])
        this.violate(`${holder} still requests ${name}`);
    }
    const { items } = await backend.records(query);
    this.#checkStock(items);
    for (const { key, value } of items) {
      const name = key.slice(prefix.length);
      if (!KEPT.test(name)) this.violate(`${name} is still there`);
      if (name.includes('/unique/') && !this.#possibleOwners.has(JSON.parse(value).by)) {
        this.violate(`the name still belongs to ${value}`);
      }
      if (name === 'cell' && this.#rejectedValues.has(value)) {
        this.violate(`${value} was set after it was refused`);
      }
      if (!name.includes('/counter/')) continue;
      const count = Number(value);
      if (count < this.#counted || count > this.#counted + this.#possiblyCounted) {
        this.violate(`${count} after ${this.#counted} additions, ${this.#possiblyCounted} unknown`);
      }
    }
  }

  /** Checks that every seat is sold or available, unless it belongs to a closed client. */
  #checkStock(records: readonly StoredRecord[]): void {
    let seats = this.#seatsSold;
    for (const { key, value } of records) {
      if (!key.includes('.holdfast/stock/')) continue;
      const stored: number | ShareRecord = JSON.parse(value);
      seats += typeof stored === 'number' ? stored : stored.size;
      if (typeof stored === 'number' || this.#closed.has(stored.holder)) continue;
      this.violate(`a share with ${stored.size} units is still there`);
    }
    if (seats !== SEATS) this.violate(`there are ${seats} seats instead of ${SEATS}`);
  }
}
