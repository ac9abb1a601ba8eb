/**
 * Checks a backend's results against the reference state machine. Backends choose their own session
 * IDs, tokens, and slots, so the model translates them. It only requires that tokens increase for
 * each name, and that slots are free and in range.
 */
import assert from 'node:assert/strict';
import type {
  Hold,
  LockRequest,
  Notice,
  Operation,
  Queue,
  Result,
  SessionId,
  StoredRecord,
} from '../../backend/contract.ts';
import { Machine } from '../../backend/local/machine.ts';
import { MemoryTables } from '../../backend/memory.ts';
import type { Token } from '../../model/token.ts';
import { IDENTITY } from './test-store.ts';

/** Maps the backend's tokens to the state machine's tokens, per name or key. */
class TokenMap {
  readonly #toMachine = new Map<string, Map<Token, Token>>();
  readonly #toBackend = new Map<Token, Token>();

  add(name: string, token: Token, machineToken: Token): void {
    const known = this.#toMachine.get(name) ?? new Map<Token, Token>();
    assert(
      Number.isSafeInteger(token) && token > Math.max(0, ...known.keys()),
      `Token ${token} for ${name} isn't higher than the previous token.`,
    );
    this.#toMachine.set(name, known.set(token, machineToken));
    this.#toBackend.set(machineToken, token);
  }

  /** Returns -1 for an unknown token, so that it doesn't match anything. */
  toMachine(name: string, token: Token): Token {
    return token === 0 ? 0 : (this.#toMachine.get(name)?.get(token) ?? -1);
  }

  toBackend(machineToken: Token): Token {
    return this.#toBackend.get(machineToken)!;
  }
}

export class Model {
  readonly #machine: Machine;
  readonly #numbers = new Map<SessionId, number>();
  readonly #tokens = new TokenMap();
  readonly #versions = new TokenMap();
  /** Every notice that was accurate at some point. */
  readonly #trueNotices = new Set<string>();

  constructor(ids: readonly SessionId[]) {
    const counters = { backendId: '', epoch: '', lastToken: 0, lastSession: 0 };
    const sessions = ids.map((id) => ({
      id,
      epoch: '',
      ttlMs: 0,
      life: 'ttl' as const,
      by: IDENTITY,
      number: 0,
      results: [],
    }));
    this.#machine = new Machine(
      new MemoryTables(),
      { counters, sessions, places: [], ephemeral: [] },
      (event) => {
        if (event.type === 'notice') this.#trueNotices.add(noticeKey(event.session, event.notice));
      },
    );
  }

  /** Applies an operation, and throws if `result` isn't a valid result for it. */
  apply(session: SessionId, operation: Operation, result: Result): void {
    const number = (this.#numbers.get(session) ?? 0) + 1;
    this.#numbers.set(session, number);
    const expected = this.#machine.apply(
      { session, number, operations: [this.#translate(operation)] },
      0,
    )?.[0];
    assert(
      result.type === expected?.type,
      `${operation.type}: expected ${expected?.type}, got ${result.type}`,
    );
    if (
      operation.type === 'request' &&
      result.type === 'requested' &&
      expected.type === 'requested'
    ) {
      for (const name of operation.names) this.#tokens.add(name, result.token, expected.token);
    }
    if (operation.type === 'write' && result.type === 'written' && expected.type === 'written') {
      for (const { key, value } of operation.changes)
        if (value !== null) this.#versions.add(key, result.version, expected.version);
    }
    for (const notice of this.notices(session)) this.#trueNotices.add(noticeKey(session, notice));
  }

  end(session: SessionId): void {
    this.#machine.end(session, 0);
  }

  /** Returns the notices that the session must eventually receive. */
  notices(session: SessionId): Notice[] {
    return this.#machine.notices(session) ?? [];
  }

  checkNotice(session: SessionId, notice: Notice): void {
    const key = noticeKey(session, notice);
    assert(
      this.#trueNotices.has(key),
      `The backend sent the notice "${key}", which was never true.`,
    );
  }

  checkQueues(names: readonly string[], queues: readonly Queue[]): void {
    expectSame(queues.map(describeQueue), this.queues(names).map(describeQueue));
    for (const { holders } of queues) checkSlots(holders);
  }

  checkRecords(keys: readonly string[], records: readonly StoredRecord[]): void {
    expectSame(
      records.map(({ key, value, version }) => ({ key, value, version })),
      this.records(keys),
    );
  }

  queues(exactly: readonly string[]): Queue[] {
    const translate = (lockRequest: LockRequest): LockRequest => ({
      ...lockRequest,
      token: this.#tokens.toBackend(lockRequest.token),
    });
    return this.#machine.queues({ exactly }).items.map(({ name, holders, waiters }) => ({
      name,
      holders: holders.map(translate),
      waiters: waiters.map(translate),
    }));
  }

  records(exactly: readonly string[]): StoredRecord[] {
    return this.#machine
      .records({ exactly })
      .items.map((record) => ({ ...record, version: this.#versions.toBackend(record.version) }));
  }

  /**
   * Two orderings of the same operations get the same fingerprint if no later result can tell them
   * apart.
   */
  fingerprint(names: readonly string[]): string {
    return JSON.stringify([
      this.queues(names).map(describeQueue),
      this.records(names),
      [...this.#trueNotices].sort(),
    ]);
  }

  #translate(operation: Operation): Operation {
    const translate = (hold: Hold): Hold => ({
      ...hold,
      token: this.#tokens.toMachine(hold.name, hold.token),
    });
    if ('hold' in operation) return { ...operation, hold: translate(operation.hold) };
    if (operation.type !== 'write') return operation;
    const expect = operation.expect.map(({ key, version }) => ({
      key,
      version: this.#versions.toMachine(key, version),
    }));
    return { ...operation, expect, holds: operation.holds.map(translate) };
  }
}

/** Omits the fields that are informational or that a backend is free to choose. */
export function describeLockRequests(lockRequests: readonly LockRequest[]): unknown[] {
  return lockRequests.map(({ token, generation, session, mode, value }) => ({
    token,
    generation,
    session,
    mode,
    value,
  }));
}

function describeQueue({ name, holders, waiters }: Queue): unknown {
  return { name, holders: describeLockRequests(holders), waiters: describeLockRequests(waiters) };
}

function checkSlots(holders: readonly LockRequest[]): void {
  const taken = new Set<number>();
  for (const { mode, slot } of holders) {
    if (slot === undefined) continue;
    assert(
      typeof mode === 'object' && slot >= 0 && slot < mode.permits && !taken.has(slot),
      `Slot ${slot} is already taken or out of range.`,
    );
    taken.add(slot);
  }
}

function noticeKey(session: SessionId, { id, name, state }: Notice): string {
  return `${session} ${id} ${name} ${state}`;
}

/**
 * Cheaper than `assert.deepEqual`, which would build a diff thousands of times during a
 * linearizability search.
 */
function expectSame(actual: unknown, expected: unknown): void {
  const [got, wanted] = [JSON.stringify(actual), JSON.stringify(expected)];
  assert(got === wanted, `expected ${wanted}\n     got ${got}`);
}
