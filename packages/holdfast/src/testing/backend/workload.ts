/**
 * Generates random operations on a few names. The operations refer to recent lock requests and
 * versions, which may be stale by then.
 */

import type { Hold, LockRequestId, Mode, Operation, Result } from '../../backend/contract.ts';
import type { Random } from '../../base/random.ts';
import type { Token } from '../../model/token.ts';
import { type TestSession, type TestStore, write } from './test-store.ts';

export interface KnownLockRequest {
  readonly session: TestSession;
  readonly id: LockRequestId;
  readonly holds: readonly Hold[];
  readonly hasValue: boolean;
  isReleased?: boolean;
}

const PERMITS: readonly Mode[] = [{ permits: 1 }, { permits: 2 }, { permits: 2 }, { permits: 3 }];
/**
 * Each history uses one of these mixes. If all modes were always mixed, requests would rarely share
 * a lock.
 */
const MIXES: readonly (readonly Mode[])[] = [
  ['exclusive'],
  ['exclusive', 'shared', 'shared'],
  PERMITS,
  ['exclusive', 'shared', ...PERMITS],
];

export class Workload {
  /** The lock names, which double as record keys. */
  readonly names: readonly string[];
  readonly lockRequests: KnownLockRequest[] = [];
  readonly #versions: { readonly key: string; readonly version: Token }[] = [];
  readonly #modes: readonly Mode[];
  readonly #random: Random;
  #texts = 0;

  constructor(store: TestStore, random: Random) {
    this.names = ['a', 'a/x', 'b'].slice(0, random.integer(1, 4)).map((name) => store.name(name));
    this.#modes = random.pick(MIXES);
    this.#random = random;
  }

  next(session: TestSession): Operation {
    const random = this.#random;
    const own = this.lockRequests.filter(
      (lockRequest) => lockRequest.session === session && !lockRequest.isReleased,
    );
    const leaders = own.filter(({ hasValue }) => hasValue);
    const movable = this.lockRequests.filter(
      (lockRequest) =>
        lockRequest.session !== session && lockRequest.holds.length === 1 && !lockRequest.hasValue,
    );
    const type = random.pick([
      'request',
      'request',
      'release',
      'release',
      'release',
      'write',
      'write',
      'proclaim',
      'move',
      'break',
    ] as const);
    if (type === 'write') return this.#write();
    if (type === 'release' && own.length > 0) return { type, id: random.pick(own).id };
    if (type === 'proclaim' && leaders.length > 0)
      return { type, id: random.pick(leaders).id, value: this.#text() };
    if (type === 'move' && movable.length > 0)
      return { type, id: session.nextId(), hold: this.#hold(movable) };
    if (type === 'break' && this.lockRequests.length > 0)
      return { type, hold: this.#hold(this.lockRequests), note: this.#text() };
    return this.#request(session);
  }

  learn(session: TestSession, operation: Operation, result: Result): void {
    if (operation.type === 'request' && result.type === 'requested') {
      const holds = operation.names.map((name) => ({ name, token: result.token, generation: 0 }));
      this.lockRequests.push({
        session,
        id: operation.id,
        holds,
        hasValue: operation.value !== undefined,
      });
    } else if (operation.type === 'move' && result.type === 'done') {
      const { id, hold } = operation;
      this.lockRequests.push({
        session,
        id,
        holds: [{ ...hold, generation: hold.generation + 1 }],
        hasValue: false,
      });
    } else if (operation.type === 'release') {
      this.find(session, operation.id)!.isReleased = true;
    } else if (operation.type === 'write' && result.type === 'written') {
      for (const { key, value } of operation.changes)
        if (value !== null) this.#versions.push({ key, version: result.version });
    }
  }

  find(session: TestSession, id: LockRequestId): KnownLockRequest | undefined {
    return this.lockRequests.find(
      (lockRequest) => lockRequest.session === session && lockRequest.id === id,
    );
  }

  #request(session: TestSession): Operation {
    const random = this.#random;
    const mode = random.pick(this.#modes);
    const names = this.#someNames(mode === 'exclusive' ? 2 : 1);
    const hasValue = names.length === 1 && typeof mode === 'string' && random.chance(0.3);
    return session.requesting(names, {
      mode,
      wait: random.chance(0.6),
      value: hasValue ? this.#text() : undefined,
    });
  }

  #write(): Operation {
    const random = this.#random;
    const versions = [...this.#versions.slice(-3), { key: random.pick(this.names), version: 0 }];
    return write({
      expect: random.chance(0.6) ? [random.pick(versions)] : [],
      holds:
        this.lockRequests.length > 0 && random.chance(0.3) ? [this.#hold(this.lockRequests)] : [],
      changes: this.#someNames(2).map((key) =>
        random.chance(0.25)
          ? { key, value: null }
          : { key, value: this.#text(), isEphemeral: random.chance(0.3) },
      ),
    });
  }

  #hold(lockRequests: readonly KnownLockRequest[]): Hold {
    const present = lockRequests.filter(({ isReleased }) => !isReleased);
    const random = this.#random;
    return random.pick(
      random.pick(present.length > 0 && random.chance(0.8) ? present : lockRequests).holds,
    );
  }

  #someNames(max: number): string[] {
    const length = this.#random.integer(1, max + 1);
    return [...new Set(Array.from({ length }, () => this.#random.pick(this.names)))];
  }

  #text(): string {
    return `text ${++this.#texts}`;
  }
}
