/** One run of the work of `holdfast.follow`. It knows whether the work may still write, and why not. */
import { waitAtMost } from '../base/clock.ts';
import type { Log } from '../client/log.ts';
import type { GrantVerifier } from '../guard/grants/grant-verifier.ts';
import type { LockGrant } from '../guard/grants/verified-grant.ts';
import { errorMessage, HoldfastError, withOutcome } from '../model/errors.ts';

/** A check is answered only with its statement, which may be slow. After this time it has surely run. */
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
  /** `ensureHeld` may itself end a grant, whose listener asks again. The loss must be reported only once. */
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

  /** Aborts when the running work loses its right to write. */
  get stopped(): AbortSignal {
    return this.#stop.signal;
  }

  get hasSucceeded(): boolean {
    return this.#result === 'succeeded';
  }

  /** Rejects after a stop even if the work returns, because it may have swallowed a refusal. */
  async run<T>(callback: () => T | PromiseLike<T>): Promise<T> {
    const unlinks = this.grants.map((grant) => grant.onEnd?.(() => this.mayWrite()));
    try {
      if (!this.mayWrite()) throw this.stopped.reason;
      const result = await callback();
      if (!this.mayWrite()) throw this.stopped.reason;
      this.#result = 'succeeded';
      // The release must not overtake a write that the work has not awaited, and make it fail.
      if (this.#checks.size > 0)
        await waitAtMost(this.#verifier.clock, CHECK_MS_MAX, Promise.all(this.#checks));
      return result;
    } catch (error) {
      // Stopped work fails with whatever its ORM has made of the refusal, but the caller needs the reason.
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

  /** Whether the work may write, as far as this process knows. The database has the last word. */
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

  /** The outcome is unknown, because the earlier transactions of the work stay committed. */
  stop(reason: unknown): void {
    if (!this.#result) this.#stop.abort(withOutcome(reason, 'unknown'));
  }

  /** Notes a check that is on its way to the database. */
  noteCheck(responded: Promise<void>): void {
    this.#checks.add(responded);
    void responded.then(() => this.#checks.delete(responded));
  }

  /** The database has refused a check. A newer holder may not have committed its mark yet, or may need none. */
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
    const text = `stale: token ${token} no longer holds "${lockName}"`;
    return mark > token
      ? this.#verifier.reportRejected(grant, { token: mark })
      : this.#verifier.reportError(grant, new HoldfastError('stale-token', text, { token }));
  }

  createRejection(): HoldfastError {
    const { aborted, reason } = this.stopped;
    const why = aborted ? errorMessage(reason) : 'it has failed, or was replaced';
    const text = `the work of "${this.grants[0]!.lockName}" may no longer write: ${why}. Start a task that should outlive the work with holdfast.outside(() => …). If this write is another request's, a shared queue has mixed up async contexts: give it AsyncResource.bind(task)`;
    // No caller gets the error of a leftover task, which may be a timer that the whole application relies on.
    if (this.#result && !this.#hasWarned) {
      this.#hasWarned = true;
      this.#log('warn', text, { isAboutUsage: true });
    }
    return new HoldfastError('stale-token', text);
  }
}
