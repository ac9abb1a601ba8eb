/**
 * Controls access to a resource that only this process changes. The high-water mark alone would
 * only stop stale operations from *starting*, so a newer holder also waits for older operations to
 * finish. That way, an older holder never makes a change after a newer holder's first one.
 */
import { type Duration, parseDuration } from '../../model/duration.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';
import type { TokenRule } from '../fence.ts';
import { GrantVerifier } from '../grants/grant-verifier.ts';
import { type GuardOptions, lockOf } from '../grants/guard-options.ts';
import type { PresentedGrant } from '../grants/presented-grant.ts';
import { rejectGrant, type VerifiedGrant } from '../grants/verified-grant.ts';
import { type Access, fenceAccess } from '../marks/mark.ts';
import type { MarkStore } from '../marks/mark-store.ts';
import {
  Operation,
  olderOperations,
  operationsAt,
  type Place,
  placeOf,
  type Unfinished,
  whenEnded,
} from './operations.ts';
import { olderRemoteOperations, publishOperation } from './other-processes.ts';

/** @beta */
export interface TurnstileOptions extends GuardOptions {
  /**
   * How long older operations can keep running after a newer fencing token arrives, before their
   * signals abort.
   * @default '5s'
   */
  readonly drain?: Duration | undefined;
  /**
   * How long a newer holder waits for aborted operations to finish. After that, it's rejected and
   * can retry.
   * @default '5s'
   */
  readonly abortTimeout?: Duration | undefined;
}

export const TURNSTILE_OPTIONS = { drain: true, abortTimeout: true } as const;

/** An operation that was accepted and is still running. @beta */
export interface Acceptance {
  readonly resource: string;
  readonly token: Token;
  readonly holder: string | undefined;
  /** Aborts if the callback fails, or once a newer holder has been waiting for `drain`. */
  readonly signal: AbortSignal;
  /**
   * Throws if the signal has aborted or the operation has finished. Call it right before each
   * change.
   */
  ensure(): void;
  /**
   * Aborts the signal. If the operation fails, call this before `leave`, because some of its steps
   * may still be running.
   */
  cancel(): void;
  /**
   * Reports that the operation has finished and won't make any more changes. It's safe to call more
   * than once.
   */
  leave(): void;
}

/** A write under one of the token rules, or just a fence before a read. */
type Use = TokenRule | 'fence';

/**
 * An aborted operation is cut off after this fraction of `abortTimeout`, so that it finishes before
 * the newer holder gives up.
 */
const CUT_OFF_FRACTION = 0.9;
const WRITERS_MAX = 1_000;

export class Turnstile {
  readonly verifier: GrantVerifier;
  readonly #marks: MarkStore;
  readonly #drainMs: number;
  readonly #abortMs: number;
  readonly #options: GuardOptions;
  /** Recent writers that don't have to wait anymore, because all older operations have finished. */
  readonly #writersAlone = new Set<string>();
  #isClosed = false;

  /** `name` is the kind of guard, for reports. */
  constructor(marks: MarkStore, options: TurnstileOptions = {}, name = 'http') {
    this.verifier = new GrantVerifier(name, options);
    this.#marks = marks;
    this.#options = options;
    this.#drainMs = parseDuration(options.drain ?? '5s', 'drain');
    this.#abortMs = parseDuration(options.abortTimeout ?? '5s', 'abortTimeout');
  }

  lockOf(resource: string): ReturnType<typeof lockOf> {
    return lockOf(this.#options, resource);
  }

  /**
   * Checks the grant and waits for older operations. Throws `conflict` if one keeps running even
   * after it's aborted. In that case, the new operation hasn't started and is safe to retry. Can
   * also throw `stale-token`, `invalid-token`, or `wrong-lock`.
   */
  enter(presented: PresentedGrant, name: string, use: Use = 'reusable'): Promise<Acceptance> {
    return this.#enter(() => this.verifier.verify(presented, { resource: name }), use);
  }

  /**
   * Like `enter`, for an operation whose resource is unknown. Fences every resource under the
   * grant's locks.
   */
  acceptLocks(presented: PresentedGrant): Promise<Acceptance> {
    return this.#enter(
      () => this.verifier.verify(presented, { coversAllResources: true }),
      'fence',
    );
  }

  /**
   * Waits for all current operations, including ones that are still waiting to start and ones in
   * other guards that share these marks.
   */
  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.all(operationsAt(this.#place).map(({ ended }) => ended.promise));
    await this.#marks.close();
  }

  /**
   * Schedules `cutOff` for an operation that was just aborted, to run shortly before the newer
   * holder gives up. Returns a function that cancels it.
   */
  scheduleCutOff(cutOff: () => void): () => void {
    const { clock } = this.verifier;
    return clock.wakeAt(clock.now() + CUT_OFF_FRACTION * this.#abortMs, cutOff);
  }

  get #place(): Place {
    return placeOf(this.#marks);
  }

  async #enter(verify: () => Promise<readonly VerifiedGrant[]>, use: Use): Promise<Acceptance> {
    if (this.#isClosed) throw new HoldfastError('closed', 'The guard has been closed.');
    const abort = new AbortController();
    // Create the first operation now, so that `close` waits for it while the grant is being
    // verified.
    const operations = [new Operation(this.#place, abort)];
    try {
      const grants = await verify();
      for (const [at, grant] of grants.entries()) {
        operations[at] ??= new Operation(this.#place, abort);
        await this.#accept(operations[at], grant, use === 'fence' ? fenceAccess(grant) : use);
      }
      for (const grant of grants) this.verifier.reportAccepted(grant);
      return acceptance(operations, abort, grants[0]!);
    } catch (error) {
      endAll(operations);
      throw error;
    }
  }

  async #accept(operation: Operation, grant: VerifiedGrant, access: Access): Promise<void> {
    // The mark blocks older operations permanently, so only a writer's first request has to look
    // for them.
    const writer = grant.lockMark && !grant.isReader && `${grant.token} ${grant.lockMark}`;
    let accepted = grant;
    if (!writer || !this.#writersAlone.has(writer)) {
      // Don't use up a single-use token yet, because this operation may have to give up.
      await this.#raise(grant, access === 'single-use' ? 'fence' : access);
      // That check used up the signed request's sequence number, so don't check it again. Don't
      // recheck the certificate either, because it's allowed to expire while the request waits.
      if (grant.useNumber) accepted = { ...grant, useNumber: undefined, ensureHeld: undefined };
      await this.#endOlder(grant);
      if (this.#writersAlone.size === WRITERS_MAX) this.#writersAlone.clear();
      if (writer) this.#writersAlone.add(writer);
    }
    // This operation must be visible to newer ones before it reads the mark again, or neither would notice the other.
    await publishOperation(operation, grant, this.verifier.clock.wall(), this.#marks);
    await this.#raise(accepted, access);
  }

  /** Throws `stale-token` if the token is rejected, or any error from `MarkStore.raise`. */
  async #raise(grant: VerifiedGrant, access: Access): Promise<void> {
    const { accepted, mark } = await this.#marks.raise(grant, access, this.verifier.clock.wall());
    if (!accepted) throw this.verifier.reportRejected(grant, mark);
  }

  /**
   * Waits for all older operations to finish, and aborts them after `drain`. Throws `conflict` if
   * they still don't finish.
   */
  async #endOlder(grant: VerifiedGrant): Promise<void> {
    const { directory } = this.#marks;
    const elsewhere = directory === undefined ? [] : olderRemoteOperations(directory, grant);
    const older = new Set([...olderOperations(this.#place, grant), ...elsewhere]);
    if (older.size === 0) return;
    const { promise: all, resolve } = Promise.withResolvers<void>();
    const removeListeners = [...older].map((each) =>
      whenEnded(each, () => {
        older.delete(each);
        if (older.size === 0) resolve();
      }),
    );
    try {
      if (await this.#endsWithin(all, this.#drainMs)) return;
      for (const each of older) each.abort(grant.token);
      if (await this.#endsWithin(all, this.#abortMs)) return;
      rejectGrant(grant, stillRunning([...older][0]!));
    } finally {
      for (const remove of removeListeners) remove();
      for (const each of elsewhere) each.close();
    }
  }

  #endsWithin(promise: Promise<unknown>, withinMs: number): Promise<boolean> {
    const { clock } = this.verifier;
    return new Promise((resolve) => {
      const cancel = clock.wakeAt(clock.now() + withinMs, () => resolve(false));
      void promise.then(() => {
        cancel();
        resolve(true);
      });
    });
  }
}

function endAll(operations: readonly Operation[]): void {
  for (const operation of operations) operation.end();
}

function acceptance(
  operations: readonly Operation[],
  abort: AbortController,
  { resource, token, holder }: VerifiedGrant,
): Acceptance {
  const { signal } = abort;
  return {
    resource,
    token,
    holder,
    signal,
    ensure: () => {
      signal.throwIfAborted();
      if (operations[0]!.hasEnded) throw endedError(resource);
    },
    cancel: () => abort.abort(endedError(resource)),
    leave: () => endAll(operations),
  };
}

function endedError(resource: string): HoldfastError {
  const text = `The callback for ${JSON.stringify(resource)} has already finished. Await all of its steps before it returns.`;
  return new HoldfastError('closed', text);
}

function stillRunning({ description }: Unfinished): HoldfastError {
  const text = `${description}. Try again. If the operation never finishes, restart the service that's running it.`;
  return new HoldfastError('conflict', text);
}
