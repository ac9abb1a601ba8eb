/**
 * The environment of a recipe case: several clients of one store, connections that can be cut, and
 * control over time. On a real server time is real, so a case takes as long as its leases.
 */
import type { Clock } from '../../../src/base/clock.ts';
import { seededRandom } from '../../../src/base/random.ts';
import { Client, type ClientOptions } from '../../../src/client/client.ts';
import type { CallOptions, Kv } from '../../../src/kv/contract.ts';
import type {
  LeaseGrant,
  LeaseGrantRequest,
  LeaseInfo,
  LeaseRenewal,
} from '../../../src/kv/model/lease.ts';
import type {
  LeaseId,
  RangeRequest,
  RangeResult,
  TxnRequest,
  TxnResult,
} from '../../../src/kv/model/transaction.ts';
import type { Watch, WatchRequest } from '../../../src/kv/model/watch/watch.ts';
import { HoldfastError } from '../../../src/model/errors.ts';
import { turn } from '../../support/waiting.ts';
import { fail } from '../kv/conformance/expect.ts';
import { KvWrapper } from '../kv/kv-wrapper.ts';

/** A store for one case. */
export interface Fixture {
  readonly engine: Kv;
  readonly clock: Clock;
  /** The namespace of the case, because cases may share a store. */
  readonly namespace: string;
  /** A short TTL that the engine supports. */
  readonly ttlMs: number;
  /**
   * Lets time pass. With a manual clock, calls `settle` after each timer. `isIdle` returns true if
   * no request waits for its answer.
   */
  advance(ms: number, settle: () => Promise<void>, isIdle: () => boolean): Promise<void>;
  dispose(): Promise<void>;
}

export type OpenFixture = () => Promise<Fixture>;

export interface RecipeCase {
  readonly group: string;
  readonly name: string;
  run(world: World): Promise<void>;
}

/** The connection between a client and the store. It can be cut, and it can lose answers. */
export class FaultyConnection extends KvWrapper {
  #cut = false;
  /** How many of the next answers are lost. Their requests are still executed. */
  loseAnswers = 0;
  requests = 0;
  /** The number of requests that wait for their answer. */
  inflight = 0;

  get cut(): boolean {
    return this.#cut;
  }

  set cut(cut: boolean) {
    this.#cut = cut;
  }

  override range(request: RangeRequest, options?: CallOptions): Promise<RangeResult> {
    return this.#send(() => super.range(request, options));
  }

  override txn(request: TxnRequest, options?: CallOptions): Promise<TxnResult> {
    return this.#send(() => super.txn(request, options));
  }

  override watch(request: WatchRequest, options?: CallOptions): Watch {
    if (this.#cut) this.requests++;
    return super.watch(request, options);
  }

  override grantLease(request: LeaseGrantRequest, options?: CallOptions): Promise<LeaseGrant> {
    return this.#send(() => super.grantLease(request, options));
  }

  override keepAlive(id: LeaseId, options?: CallOptions): Promise<LeaseRenewal> {
    return this.#send(() => super.keepAlive(id, options));
  }

  override leaseInfo(
    id: LeaseId,
    options?: CallOptions & { readonly keys?: boolean },
  ): Promise<LeaseInfo> {
    return this.#send(() => super.leaseInfo(id, options));
  }

  override async close(): Promise<void> {}

  async #send<T>(request: () => Promise<T>): Promise<T> {
    this.requests++;
    if (this.#cut)
      throw new HoldfastError('unavailable', 'the connection is cut', { outcome: 'unknown' });
    this.inflight++;
    const answer = await request().finally(() => this.inflight--);
    if (this.loseAnswers > 0) {
      this.loseAnswers--;
      throw new HoldfastError('unavailable', 'the answer was lost', { outcome: 'unknown' });
    }
    return answer;
  }
}

/** Some requests are meant to wait, or are never answered, so the wait for answers is limited. */
const IDLE_TURNS_MAX = 1_000;

export class World {
  readonly fixture: Fixture;
  readonly #clients: { readonly client: Client; readonly connection: FaultyConnection }[] = [];

  constructor(fixture: Fixture) {
    this.fixture = fixture;
  }

  get ttlMs(): number {
    return this.fixture.ttlMs;
  }

  /** Creates a client like that of another process, with its own connection and sessions. */
  connect(
    holder: string,
    options: ClientOptions = {},
  ): { client: Client; connection: FaultyConnection } {
    const { engine, clock, namespace, ttlMs } = this.fixture;
    const connection = new FaultyConnection(engine);
    const random = seededRandom(this.#clients.length + 1_000 * holder.length);
    const client = new Client(connection, {
      clock,
      random: uniqueRandom(random.integer(0, 2 ** 31)),
      namespace,
      ttl: ttlMs,
      holder,
      ...options,
    });
    this.#clients.push({ client, connection });
    return { client, connection };
  }

  client(holder = 'someone', options: ClientOptions = {}): Client {
    return this.connect(holder, options).client;
  }

  /** Lets time pass, and waits for the answers to all requests that are due by then. */
  advance(ms: number): Promise<void> {
    return this.fixture.advance(
      ms,
      () => this.#settle(),
      () => this.#isIdle,
    );
  }

  get #isIdle(): boolean {
    return this.#clients.every(({ connection }) => connection.inflight === 0);
  }

  async #settle(): Promise<void> {
    for (let idle = 0, turns = 0; idle < 2 && turns < IDLE_TURNS_MAX; turns++) {
      idle = this.#isIdle ? idle + 1 : 0;
      await turn();
    }
  }

  /** Lets time pass in small steps until the condition is true. Fails after `withinMs`. */
  async until(
    condition: () => boolean,
    what: string,
    withinMs: number = this.ttlMs * 5,
  ): Promise<void> {
    const step = this.ttlMs / 20;
    for (let passed = 0; !condition(); passed += step) {
      if (passed > withinMs) fail(`waited ${withinMs} ms of the clock for: ${what}`);
      await this.advance(step);
    }
  }

  /** Lets time pass until `work` settles, and returns its result. */
  async finish<T>(work: Promise<T>, what: string, withinMs?: number): Promise<T> {
    let settled = false;
    const done = (): void => {
      settled = true;
    };
    work.then(done, done);
    await this.until(() => settled, what, withinMs);
    return await work;
  }

  async dispose(): Promise<void> {
    for (const { connection } of this.#clients) {
      connection.cut = false;
      connection.loseAnswers = 0;
    }
    const closing = Promise.all(this.#clients.map(({ client }) => client.close()));
    await this.finish(closing, 'the clients to close', this.ttlMs * 20);
    await this.fixture.dispose();
  }
}

let worlds = 0;

/**
 * A different seed for each client of this process, because clients that share a store need
 * different lease ids.
 */
function uniqueRandom(seed: number): ReturnType<typeof seededRandom> {
  return seededRandom(seed ^ (worlds++ * 0x9e3779b9));
}

/** Records whether and how a promise settles, without waiting for it. */
export function trackSettlement<T>(work: Promise<T>): {
  settled: boolean;
  value: T | undefined;
  error: unknown;
} {
  const seen: { settled: boolean; value: T | undefined; error: unknown } = {
    settled: false,
    value: undefined,
    error: undefined,
  };
  work.then(
    (value) => {
      seen.settled = true;
      seen.value = value;
    },
    (error: unknown) => {
      seen.settled = true;
      seen.error = error;
    },
  );
  return seen;
}
