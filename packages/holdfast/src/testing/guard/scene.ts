/** The setup for one guard test case: a resource, its guards, and an in-memory lock client. */
import assert from 'node:assert/strict';
import { waitAtMost } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import type { LockClient } from '../../client/client.ts';
import type { AcceptEvent, RejectEvent } from '../../guard/grants/guard-options.ts';
import type { PresentedGrant } from '../../guard/grants/presented-grant.ts';
import type { GrantData } from '../../model/grant.ts';
import { andThen } from './and-then.ts';
import type { GuardFeature, GuardFixture, GuardUnderTest } from './subject.ts';

export interface Case {
  readonly name: string;
  readonly needs?: readonly GuardFeature[];
  run(scene: Scene): Promise<void>;
}

export const LOCK = 'orders/a';
export const OTHER_LOCK = 'orders/b';

/**
 * Gives another holder time to finish a step. The wait has a timeout, because a correct guard may
 * block that holder.
 */
export async function allowTimeFor(step: Promise<unknown>): Promise<void> {
  await waitAtMost(systemClock, 300, Promise.allSettled([step]));
}

export class Scene {
  readonly locks: LockClient;
  readonly fixture: GuardFixture<unknown>;
  readonly acceptances: AcceptEvent[] = [];
  readonly rejections: RejectEvent[] = [];
  readonly #guards: GuardUnderTest<unknown>[] = [];
  readonly #canShare: boolean;

  constructor(locks: LockClient, fixture: GuardFixture<unknown>, canShare: boolean) {
    this.locks = locks;
    this.fixture = fixture;
    this.#canShare = canShare;
  }

  /**
   * The first open guard. `withLock` may be missing, so only cases that list it in `needs` call it.
   */
  get guard(): Required<GuardUnderTest<unknown>> {
    return this.#guards[0] as Required<GuardUnderTest<unknown>>;
  }

  /** Opens another guard, or returns the existing guard if the resource only supports one. */
  async open(): Promise<GuardUnderTest<unknown>> {
    if (this.guard && !this.#canShare) return this.guard;
    const guard = await this.fixture.open({
      locks: this.locks,
      lock: 'orders/{name}',
      onAccept: (event) => this.acceptances.push(event),
      onReject: (event) => this.rejections.push(event),
    });
    this.#guards.push(guard);
    return guard;
  }

  async closeGuards(): Promise<void> {
    await Promise.all(this.#guards.splice(0).map((guard) => guard.close()));
  }

  /**
   * Returns a serialized grant. A live grant knows that it was released, so it would fail before
   * the guard checked its token.
   */
  grant(lock: string = LOCK): Promise<PresentedGrant> {
    return this.fixture.acquire?.(this.locks, lock) ?? this.locks.withLock(lock, String);
  }

  async olderAndNewer(): Promise<[PresentedGrant, PresentedGrant]> {
    return [await this.grant(), await this.grant()];
  }

  /** Returns a function that makes variants of one grant. */
  async variants(): Promise<(changes?: Partial<GrantData>) => string> {
    const data = await this.locks.withLock(LOCK, (grant) => grant.toJSON());
    return (changes) => JSON.stringify({ ...data, ...changes });
  }

  read(grant: PresentedGrant, name = 'a'): Promise<string | undefined> {
    return this.guard.withFence(grant, (handle) => this.fixture.read(handle, name), {
      lock: `orders/${name}`,
    });
  }

  write(grant: PresentedGrant, value: string, name = 'a'): Promise<unknown> {
    return this.guard.withFence(grant, (handle) => this.fixture.write(handle, name, value), {
      lock: `orders/${name}`,
    });
  }

  /**
   * Reads `a`, awaits `pause`, and writes the value back with a character appended. A lost update
   * shows up as a missing character.
   */
  append(handle: unknown, character: string, pause?: () => Promise<unknown>): unknown {
    return andThen(this.fixture.read(handle, 'a'), (before) =>
      andThen(pause?.(), () => this.fixture.write(handle, 'a', (before ?? '') + character)),
    );
  }

  /** Reads as a new holder. */
  async value(name = 'a'): Promise<string | undefined> {
    return await this.read(await this.grant(`orders/${name}`), name);
  }

  async expectRejection(grant: PresentedGrant, code = 'stale-token'): Promise<void> {
    await assert.rejects(this.write(grant, 'rejected'), { code });
  }
}
