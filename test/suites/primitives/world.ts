/**
 * The fixture for the primitive suite: several clients sharing a store, connections that can be
 * cut, and control over time. Real servers use real time, so a case has to wait for its leases to
 * expire.
 */

import { turn } from '#support/waiting.ts';
import type { Backend } from '../../../packages/holdfast/src/backend/contract.ts';
import type { Clock } from '../../../packages/holdfast/src/base/clock.ts';
import { seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import {
  LockClient,
  type LockClientOptions,
} from '../../../packages/holdfast/src/client/client.ts';
import type { Grant } from '../../../packages/holdfast/src/client/grant.ts';
import type { Message, Send } from '../../../packages/holdfast/src/testing/backend-wrapper.ts';
import { FaultyWrapper } from '../../../packages/holdfast/src/testing/faults.ts';
import { type InstalledFault, lost } from '../../../packages/holdfast/src/testing/injector.ts';
import { fail } from '../expect.ts';

/** A store for one case. */
export interface Fixture {
  readonly backend: Backend;
  readonly clock: Clock;
  /** The namespace of the case, because cases may share a store. */
  readonly namespace: string;
  /** A short TTL that the backend supports. */
  readonly ttlMs: number;
  /**
   * Advances time by `ms`. With a manual clock, it calls `settle` after each timer. `isIdle`
   * returns true if no request is waiting for a response.
   */
  advance(ms: number, settle: () => Promise<void>, isIdle: () => boolean): Promise<void>;
  dispose(): Promise<void>;
}

export type OpenFixture = () => Promise<Fixture>;

export interface PrimitiveCase {
  readonly group: string;
  readonly name: string;
  run(world: World): Promise<void>;
}

/** The connection between a client and the store. Tests can cut it or make it lose responses. */
export class FaultyConnection extends FaultyWrapper {
  #partition: InstalledFault | undefined;
  /** How many of the next responses to drop. Their requests are still executed. */
  responsesToLose = 0;
  /** The number of requests that are waiting for a response. */
  inflight = 0;

  set cut(isCut: boolean) {
    this.#partition?.uninstall();
    this.#partition = isCut ? this.partition() : undefined;
  }

  override async close(): Promise<void> {}

  protected override async call<T>(
    message: Message,
    send: Send<T>,
    signal?: AbortSignal,
  ): Promise<T> {
    this.inflight++;
    const response = await super.call(message, send, signal).finally(() => this.inflight--);
    if (this.responsesToLose === 0) return response;
    this.responsesToLose--;
    throw lost('the response was lost');
  }
}

/**
 * How many event loop turns to wait for pending responses. It needs a limit because some requests
 * are meant to block or never get a response.
 */
const IDLE_TURNS_MAX = 1_000;

export class World {
  readonly fixture: Fixture;
  readonly #clients: { readonly client: LockClient; readonly connection: FaultyConnection }[] = [];

  constructor(fixture: Fixture) {
    this.fixture = fixture;
  }

  get ttlMs(): number {
    return this.fixture.ttlMs;
  }

  /** Creates a client that acts as a separate process, with its own connection and sessions. */
  connect(
    holder: string,
    options: LockClientOptions = {},
  ): { client: LockClient; connection: FaultyConnection } {
    const { backend, clock, namespace, ttlMs } = this.fixture;
    const connection = new FaultyConnection(backend);
    const random = seededRandom(this.#clients.length + 1_000 * holder.length);
    const client = new LockClient(connection, {
      clock,
      random,
      log: () => {},
      namespace,
      ttl: ttlMs,
      holder,
      ...options,
    });
    this.#clients.push({ client, connection });
    return { client, connection };
  }

  client(holder = 'someone', options: LockClientOptions = {}): LockClient {
    return this.connect(holder, options).client;
  }

  /** Advances time, and waits for every response that's due by then. */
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

  /** Advances time until a promise settles, and returns its result. */
  async finish<T>(promise: Promise<T>, what: string, withinMs?: number): Promise<T> {
    let settled = false;
    const done = (): void => {
      settled = true;
    };
    promise.then(done, done);
    await this.until(() => settled, what, withinMs);
    return await promise;
  }

  async dispose(): Promise<void> {
    for (const { connection } of this.#clients) {
      connection.cut = false;
      connection.responsesToLose = 0;
    }
    const closing = Promise.all(this.#clients.map(({ client }) => client.close()));
    await this.finish(closing, 'the clients to close', this.ttlMs * 20);
    await this.fixture.dispose();
  }
}

/** Opens the client's session and keeps it open by holding a lock. Returns that lock's grant. */
export function keepSession(client: LockClient): Promise<Grant> {
  return client.acquire(`kept by ${client.identity.holder}`);
}

/** Records whether and how a promise settles, without waiting for it. */
export function trackSettlement<T>(promise: Promise<T>): {
  settled: boolean;
  value: T | undefined;
  error: unknown;
} {
  const seen: { settled: boolean; value: T | undefined; error: unknown } = {
    settled: false,
    value: undefined,
    error: undefined,
  };
  promise.then(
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
