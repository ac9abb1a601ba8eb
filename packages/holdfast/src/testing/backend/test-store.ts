/**
 * Wraps the backend under test with shorthand methods that follow the contract's rules for clients.
 */

import assert from 'node:assert/strict';
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises';
import {
  type Backend,
  type Batch,
  type Hold,
  type Identity,
  isTransient,
  type LockRequestId,
  type Notice,
  type OpenedSession,
  type Operation,
  type Queue,
  type RequestOperation,
  type Result,
  type StoredRecord,
  type WriteOperation,
} from '../../backend/contract.ts';
import { systemClock } from '../../base/node/system.ts';
import type { Token } from '../../model/token.ts';
import { eventually } from '../waiting.ts';
import type { BackendFixture } from './fixture.ts';

/** Test cases, keyed by name. Each name states a rule from the backend contract. */
export type Cases = Readonly<Record<string, (store: TestStore) => Promise<void>>>;

export interface TestLockRequest {
  readonly id: LockRequestId;
  readonly token: Token;
  /** The hold on the request's first name. */
  readonly hold: Hold;
  readonly session: TestSession;
}

/** The items that a stream yielded, and the permanent error that stopped it, if any. */
export interface Recording<T> {
  readonly items: T[];
  error?: unknown;
}

type LockRequestOptions = Partial<Pick<RequestOperation, 'mode' | 'wait' | 'value'>>;

export const IDENTITY: Identity = { holder: 'Zoë "the tester"', host: 'host', pid: 7 };
const LONG_TTL_MS = 600_000;
const ATTEMPTS_MAX = 100;

export async function withStore<T>(
  fixture: BackendFixture,
  callback: (store: TestStore) => Promise<T>,
): Promise<T> {
  const store = new TestStore(fixture);
  try {
    return await callback(store);
  } finally {
    await store.dispose();
  }
}

export class TestStore {
  readonly fixture: BackendFixture;
  readonly backend: Backend;
  readonly other: Backend;
  /** Three names or keys, in ascending order. */
  readonly a: string;
  readonly b: string;
  readonly c: string;
  readonly #sessions: TestSession[] = [];
  readonly #disposed = new AbortController();

  constructor(fixture: BackendFixture) {
    this.fixture = fixture;
    this.backend = fixture.backend;
    this.other = fixture.other ?? fixture.backend;
    this.a = this.name('a');
    this.b = this.name('b');
    this.c = this.name('c');
  }

  name(name: string): string {
    return this.fixture.namespace + name;
  }

  /** Opens a session, alternating between `backend` and `other`. */
  async session(ttlMs: number = LONG_TTL_MS): Promise<TestSession> {
    const backend = this.#sessions.length % 2 === 0 ? this.backend : this.other;
    const { namespace } = this.fixture;
    const opened = await retry(() => backend.open({ ttlMs, life: 'ttl', by: IDENTITY, namespace }));
    const session = new TestSession(this, backend, opened);
    this.#sessions.push(session);
    return session;
  }

  /** Makes a lock request in a new session. */
  async request(
    names: string | readonly string[],
    options?: LockRequestOptions,
  ): Promise<TestLockRequest> {
    return await (await this.session()).request(names, options);
  }

  async queue(name: string): Promise<Queue> {
    const { items } = await retry(() => this.other.queues({ exactly: [name] }));
    return items[0] ?? { name, holders: [], waiters: [] };
  }

  async expectQueue(
    name: string,
    holders: readonly TestLockRequest[],
    waiters: readonly TestLockRequest[] = [],
  ): Promise<void> {
    const queue = await this.queue(name);
    assert.deepEqual(
      [queue.holders, queue.waiters].map(tokensOf),
      [holders, waiters].map(tokensOf),
    );
    for (const { session, id } of waiters)
      assert(
        !session.findNotice({ id, name, state: 'held' }),
        'A waiter was told that it holds the lock.',
      );
  }

  async record(key: string): Promise<StoredRecord | undefined> {
    return (await retry(() => this.other.records({ exactly: [key] }))).items[0];
  }

  /** Waits for the request's `held` notice and returns its slot. */
  async held(
    { session, id, hold }: TestLockRequest,
    name: string = hold.name,
  ): Promise<number | undefined> {
    const notice = await session.waitForNotice({ id, name, state: 'held' });
    return notice.state === 'held' ? notice.slot : undefined;
  }

  /** Waits for the request's `ended` notice and returns its note. */
  async ended({ session, id, hold }: TestLockRequest): Promise<string | undefined> {
    const notice = await session.waitForNotice({ id, name: hold.name, state: 'ended' });
    return notice.state === 'ended' ? notice.note : undefined;
  }

  async release({ session, id }: TestLockRequest): Promise<void> {
    await session.expect({ type: 'release', id }, 'done');
  }

  /** Records a stream until the case finishes, reopening it after transient errors. */
  follow<T>(
    open: (signal: AbortSignal) => AsyncIterable<T>,
    onItem?: (item: T) => void,
  ): Recording<T> {
    const recording: Recording<T> = { items: [] };
    const read = async (): Promise<void> => {
      for await (const item of open(this.#disposed.signal)) {
        recording.items.push(item);
        onItem?.(item);
      }
    };
    retry(read).catch((error) => {
      recording.error = error;
    });
    return recording;
  }

  async until(condition: () => boolean | Promise<boolean>, what: string): Promise<void> {
    await nextTurn();
    await eventually(condition, what, this.fixture.patienceMs);
  }

  async advance(ms: number): Promise<void> {
    const { clock } = this.fixture;
    clock?.advance(ms);
    await pause(clock ? 1 : ms);
  }

  async dispose(): Promise<void> {
    this.#disposed.abort();
    await Promise.allSettled(this.#sessions.map((session) => session.end()));
    await this.fixture.dispose();
  }
}

export class TestSession {
  readonly id: string;
  readonly backend: Backend;
  readonly opened: OpenedSession;
  /** Notices from both batch results and the stream, with their arrival times. */
  readonly notices: (Notice & { readonly atMs: number })[] = [];
  readonly #store: TestStore;
  #stream: Recording<readonly Notice[]> | undefined;
  #lastNumber = 0;
  #lastId = 0;

  constructor(store: TestStore, backend: Backend, opened: OpenedSession) {
    this.#store = store;
    this.backend = backend;
    this.opened = opened;
    this.id = opened.id;
  }

  nextId(): LockRequestId {
    return ++this.#lastId;
  }

  /** Numbers a batch without sending it. */
  batch(...operations: readonly Operation[]): Batch {
    return { session: this.id, number: ++this.#lastNumber, operations };
  }

  /** Sends a clone of the batch, as if it had crossed a network. */
  async send(batch: Batch): Promise<readonly Result[]> {
    const results = await retry(() => this.backend.apply(asJson(batch)));
    assert.equal(results.length, batch.operations.length);
    for (const result of results) if (result.type === 'requested') this.#note(result.notices);
    return results;
  }

  apply(...operations: readonly Operation[]): Promise<readonly Result[]> {
    return this.send(this.batch(...operations));
  }

  async expect<T extends Result['type']>(
    operation: Operation,
    type: T,
  ): Promise<Result & { type: T }> {
    const [result] = await this.apply(operation);
    assert.equal(
      result?.type,
      type,
      `${operation.type}: expected ${type}, got ${JSON.stringify(result)}`,
    );
    return result as Result & { type: T };
  }

  requesting(
    names: string | readonly string[],
    options: LockRequestOptions = {},
  ): RequestOperation {
    return {
      type: 'request',
      id: this.nextId(),
      names: [names].flat(),
      mode: 'exclusive',
      wait: true,
      ...options,
    };
  }

  async request(
    names: string | readonly string[],
    options?: LockRequestOptions,
  ): Promise<TestLockRequest> {
    const operation = this.requesting(names, options);
    this.listen();
    const { token } = await this.expect(operation, 'requested');
    return {
      id: operation.id,
      token,
      hold: { name: operation.names[0]!, token, generation: 0 },
      session: this,
    };
  }

  async move({ token, hold }: TestLockRequest): Promise<TestLockRequest> {
    const id = this.nextId();
    await this.expect({ type: 'move', id, hold }, 'done');
    return { id, token, hold: { ...hold, generation: hold.generation + 1 }, session: this };
  }

  async put(key: string, value: string | null, isEphemeral = false): Promise<Token> {
    return (await this.expect(write({ changes: [{ key, value, isEphemeral }] }), 'written'))
      .version;
  }

  renew(): Promise<void> {
    return retry(() => this.backend.renew(this.id));
  }

  end(): Promise<void> {
    return retry(() => this.backend.end(this.id));
  }

  /** Starts listening for notices. It's safe to call twice. */
  listen(): Recording<readonly Notice[]> {
    this.#stream ??= this.#store.follow(
      (signal) => this.backend.notices(this.id, signal),
      (notices) => this.#note(notices),
    );
    return this.#stream;
  }

  findNotice({ id, name, state }: Notice): Notice | undefined {
    return this.notices.find((one) => one.id === id && one.name === name && one.state === state);
  }

  async waitForNotice(wanted: Notice): Promise<Notice> {
    const stream = this.listen();
    const hasArrived = async (): Promise<boolean> => {
      if (stream.error) throw stream.error;
      // A polling backend only notices that a lock request was removed when it next renews.
      if (wanted.state === 'ended' && !this.findNotice(wanted)) await this.renew();
      return this.findNotice(wanted) !== undefined;
    };
    if (!this.findNotice(wanted))
      await this.#store.until(hasArrived, `the notice ${JSON.stringify(wanted)}`);
    return this.findNotice(wanted)!;
  }

  #note(notices: readonly Notice[]): void {
    for (const notice of notices) this.notices.push({ ...notice, atMs: systemClock.now() });
  }
}

export async function retry<T>(send: () => Promise<T>): Promise<T> {
  for (let attempt = 0; ; attempt++) {
    try {
      return await send();
    } catch (error) {
      if (!isTransient(error) || attempt === ATTEMPTS_MAX) throw error;
    }
    await pause(attempt);
  }
}

export function write(parts: Partial<WriteOperation> = {}): WriteOperation {
  return { type: 'write', expect: [], holds: [], changes: [], ...parts };
}

export function put(
  key: string,
  value: string | null,
  conditions: Partial<WriteOperation> = {},
): WriteOperation {
  return write({ changes: [{ key, value }], ...conditions });
}

export function tokensOf(lockRequests: readonly { readonly token: Token }[]): Token[] {
  return lockRequests.map(({ token }) => token);
}

export function typesOf(results: readonly Result[]): string[] {
  return results.map(({ type }) => type);
}

/**
 * Strips the notices, which are the only part of a result that may change when a batch is retried.
 */
export function withoutNotices(results: readonly Result[]): unknown {
  return asJson(results.map((result) => ({ ...result, notices: undefined })));
}

/** Drops fields that are undefined. */
export function asJson<T>(value: T): T {
  return JSON.parse(JSON.stringify(value));
}

export function expectLost(call: Promise<unknown>): Promise<void> {
  return assert.rejects(call, { code: 'session-lost' });
}
