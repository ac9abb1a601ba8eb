/** A claim of this process, from its request to its release. */
import type { Claim, ClaimId, Hold, Notice } from '../../engine/contract.ts';
import type { LossReason } from '../../model/errors.ts';
import { type Key, lockKey } from '../../model/nesting.ts';
import type { Token } from '../../model/token.ts';
import type { Session } from './session.ts';

export interface Loss {
  readonly reason: LossReason;
  readonly message: string;
}

export class OwnClaim {
  readonly session: Session;
  readonly id: ClaimId;
  /** With the namespace. */
  readonly names: readonly string[];
  /** 0 until the engine has answered. */
  token: Token = 0;
  generation = 0;
  /** A caller has got it as a grant, and not released it. */
  isGranted = false;
  /** It protects no work of the user, like the scheduler's membership. So it does not count among the session's grants. */
  isInternal = false;
  slot: number | undefined;
  loss: Loss | undefined;
  /** Who held the lock shortly before the wait timed out. */
  lastSeenHolder: Claim | undefined;
  /** Called when it holds all its names, and when it is lost. First the waiting call listens, then the grant. */
  onChange: (() => void) | undefined;
  #awaited: readonly string[];

  constructor(session: Session, id: ClaimId, names: readonly string[]) {
    this.session = session;
    this.id = id;
    this.names = names;
    this.#awaited = names;
  }

  /** The names that it does not hold yet. */
  get awaited(): readonly string[] {
    return this.#awaited;
  }

  /** Identifies its names among those of all clients of this process. */
  get keys(): Key[] {
    return this.#toKeys(this.names);
  }

  get awaitedKeys(): Key[] {
    return this.#toKeys(this.#awaited);
  }

  get isWaiting(): boolean {
    return this.#awaited.length > 0 && !this.loss;
  }

  get holds(): Hold[] {
    const { token, generation } = this;
    return this.names.map((name) => ({ name, token, generation }));
  }

  notice(notice: Notice): void {
    if (notice.state === 'ended') {
      this.lose({ reason: 'broken', message: notice.note ?? 'its claim was removed' });
      return;
    }
    this.token = notice.token ?? this.token;
    this.slot = notice.slot;
    this.#awaited = this.#awaited.filter((name) => name !== notice.name);
    if (!this.isWaiting) this.onChange?.();
  }

  lose(loss: Loss): void {
    this.loss ??= loss;
    this.onChange?.();
  }

  #toKeys(names: readonly string[]): Key[] {
    const { authority, id } = this.session;
    return names.map((name) => lockKey(authority ?? id, name));
  }
}
