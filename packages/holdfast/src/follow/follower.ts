/**
 * Tracks one invocation of a `holdfast.follow` callback: whether it can still write, and if not,
 * why.
 */
import { waitAtMost } from '../base/clock.ts';
import type { Log } from '../client/log.ts';
import type { GrantVerifier } from '../guard/grants/grant-verifier.ts';
import type { LockGrant } from '../guard/grants/verified-grant.ts';
import { errorMessage, HoldfastError, withOutcome } from '../model/errors.ts';

/**
 * How long to wait for pending fencing checks once the callback has returned. A check's result only
 * arrives along with the result of its statement, which can be slow, so after this long we assume
 * that the check has run.
 */
const CHECK_MS_MAX = 1_000;

/** What the database reports about a follower that has lost its lock. */
export interface Replacement {
  readonly resource: string;
  readonly mark: number;
}

export class Follower {
  readonly grants: readonly LockGrant[];
  readonly idleMs: number;
  readonly #verifier: GrantVerifier;
  readonly #log: Log;
  readonly #stop = new AbortController();
  readonly #checks = new Set<Promise<void>>();
  #result: 'succeeded' | 'failed' | undefined;
  /**
   * Prevents reentry. `ensureHeld` can expire a grant, whose listener calls `mayWrite` again, and
   * the loss must only be reported once.
   */
  #isAsking = false;
  #hasWarned = false;
  /** Set if a lost connection stopped the callback. It asks the database whether a successor was the cause. */
  #findReplacement: (() => Promise<Replacement | undefined>) | undefined;

  constructor(
    { verifier, log }: { verifier: GrantVerifier; log: Log },
    grants: readonly LockGrant[],
    idleMs: number,
  ) {
    this.idleMs = idleMs;
    this.#log = log;
    this.grants = grants;
    this.#verifier = verifier;
  }

  /** Aborts when the running callback is no longer allowed to write. */
  get stopped(): AbortSignal {
    return this.#stop.signal;
  }

  get hasSucceeded(): boolean {
    return this.#result === 'succeeded';
  }

  /**
   * Runs the callback. After `stop`, this rejects even if the callback returns normally, because it
   * may have swallowed a rejected write.
   */
  async run<T>(callback: () => T | PromiseLike<T>): Promise<T> {
    const unlinks = this.grants.map((grant) => grant.onEnd?.(() => this.mayWrite()));
    try {
      if (!this.mayWrite()) throw this.stopped.reason;
      const result = await callback();
      if (!this.mayWrite()) throw this.stopped.reason;
      this.#result = 'succeeded';
      // The callback may have sent a write without awaiting it. Wait for that write's check, which
      // could fail if we released the lock first.
      if (this.#checks.size > 0)
        await waitAtMost(this.#verifier.clock, CHECK_MS_MAX, Promise.all(this.#checks));
      return result;
    } catch (error) {
      // A stopped callback throws whatever its ORM turned the rejection into, but the caller needs
      // the real reason.
      if (this.mayWrite()) throw error;
      const replacement = await this.#findReplacement?.();
      throw replacement
        ? withOutcome(this.#reportStale(replacement), 'unknown')
        : this.stopped.reason;
    } finally {
      this.#result ??= 'failed';
      for (const unlink of unlinks) unlink?.();
    }
  }

  /**
   * Whether the callback can write, as far as this process knows. The database makes the final
   * decision.
   */
  mayWrite(): boolean {
    if (this.#result || this.stopped.aborted || this.#isAsking) return false;
    this.#isAsking = true;
    try {
      for (const grant of this.grants) grant.ensureHeld?.();
    } catch (error) {
      this.stop(error);
    }
    this.#isAsking = false;
    return !this.stopped.aborted;
  }

  /**
   * Blocks further writes. The outcome is unknown, because the callback's earlier transactions stay
   * committed.
   */
  stop(reason: unknown): void {
    if (!this.#result) this.#stop.abort(withOutcome(reason, 'unknown'));
  }

  /** Tracks a check that's in flight to the database. */
  noteCheck(responded: Promise<void>): void {
    this.#checks.add(responded);
    void responded.then(() => this.#checks.delete(responded));
  }

  /**
   * Called when the database rejects a check. The mark isn't always higher than our token, because
   * the newer holder may not have committed its mark yet, or may not need one.
   */
  noteReplaced(replacement: Replacement): void {
    if (!this.stopped.aborted) this.stop(this.#reportStale(replacement));
  }

  /**
   * A transaction has lost its connection. The call must fail, because some libraries swallow a failed commit. For an
   * owned lock or a received grant, this may also be the only sign that a successor has taken over.
   */
  noteLoss(error: HoldfastError, findReplacement: () => Promise<Replacement | undefined>): void {
    if (!this.mayWrite()) return;
    this.#findReplacement = findReplacement;
    this.stop(error);
  }

  #reportStale({ resource, mark }: Replacement): HoldfastError {
    const grant = this.grants.find((one) => one.resource === resource)!;
    const { token, lockName } = grant;
    const text = `Stale fencing token ${token}: its holder no longer holds "${lockName}". Acquire the lock again before retrying.`;
    return mark > token
      ? this.#verifier.reportRejected(grant, { token: mark })
      : this.#verifier.reportError(grant, new HoldfastError('stale-token', text, { token }));
  }

  createRejection(): HoldfastError {
    const { aborted, reason } = this.stopped;
    const why = aborted ? errorMessage(reason) : 'it failed or was replaced.';
    const text = `The callback for "${this.grants[0]!.lockName}" can no longer write. If a task should outlive the callback, start it with \`holdfast.outside(() => …)\`. If this write belongs to another request, a shared queue has mixed up async contexts, so wrap its tasks in \`AsyncResource.bind(task)\`. Why the callback stopped: ${why}`;
    // Log it too, because no caller sees a leftover task's error, and the task could be a timer
    // that the whole application relies on.
    if (this.#result && !this.#hasWarned) {
      this.#hasWarned = true;
      this.#log('warn', text, { isAboutUsage: true });
    }
    return new HoldfastError('stale-token', text);
  }
}
