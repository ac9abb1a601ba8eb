/**
 * Admits operations on a resource that only this process changes. The mark alone would only keep stale operations from
 * *starting*. So a newer token also waits until the older operations have ended: no effect of an older holder comes
 * after the first effect of a newer one.
 */
import { deferred } from '../../base/deferred.ts';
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
  /** How long older operations may continue after a newer token has come. Then their signals abort. @default '5s' */
  readonly drain?: Duration | undefined;
  /** How long the newer token waits after the abort. Then it is refused, and can try again. @default '5s' */
  readonly abortTimeout?: Duration | undefined;
}

export const TURNSTILE_OPTIONS = { drain: true, abortTimeout: true } as const;

/** An operation that was admitted and has not ended. @beta */
export interface Acceptance {
  readonly resource: string;
  readonly token: Token;
  readonly holder: string | undefined;
  /** Aborts when a newer token has come and `drain` is over, and when the work has failed. */
  readonly signal: AbortSignal;
  /** Throws after the signal has aborted, and after the operation has ended. Call it right before each effect. */
  ensure(): void;
  /** Aborts the signal. Call it before `leave` if the operation has failed: some of its steps may still run. */
  cancel(): void;
  /** Reports that the operation has ended and will have no more effects. Idempotent. */
  leave(): void;
}

/** A write under one of the rules, or only the fence before a read. */
type Use = TokenRule | 'fence';

/** An aborted operation is cut off after this fraction of `abortTimeout`, so it ends before the newer token gives up. */
const CUT_OFF_FRACTION = 0.9;
const WRITERS_MAX = 1_000;

export class Turnstile {
  readonly verifier: GrantVerifier;
  readonly #marks: MarkStore;
  readonly #drainMs: number;
  readonly #abortMs: number;
  readonly #options: GuardOptions;
  /** Recent writers whose predecessors have all ended. */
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
   * Errors: `stale-token`, `invalid-token`, `token-unsigned`; `conflict` when an older operation does not end even after its
   * abort. Then nothing was done, and the caller can try again.
   */
  enter(presented: PresentedGrant, name: string, use: Use = 'reusable'): Promise<Acceptance> {
    return this.#enter(() => this.verifier.verify(presented, { resource: name }), use);
  }

  /** For an operation whose resource is unknown: fences all resources under the locks of the grant. */
  enterLocks(presented: PresentedGrant): Promise<Acceptance> {
    return this.#enter(
      () => this.verifier.verify(presented, { coversAllResources: true }),
      'fence',
    );
  }

  /** Waits for the present operations, including those that wait for admission and those of other guards with the same marks. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.all(operationsAt(this.#place).map(({ ended }) => ended.promise));
    await this.#marks.close();
  }

  /**
   * For an operation that was just aborted: calls `cutOff` shortly before the newer token gives up waiting. Returns a
   * function that cancels it.
   */
  scheduleCutOff(cutOff: () => void): () => void {
    const { clock } = this.verifier;
    return clock.wakeAt(clock.now() + CUT_OFF_FRACTION * this.#abortMs, cutOff);
  }

  get #place(): Place {
    return placeOf(this.#marks);
  }

  async #enter(verify: () => Promise<readonly VerifiedGrant[]>, use: Use): Promise<Acceptance> {
    if (this.#isClosed) throw new HoldfastError('closed', 'the guard has been closed');
    const abort = new AbortController();
    // `close` must find the first one while the grant is verified.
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
    // The mark keeps older operations out for good, so only the first request of a writer must look for them.
    const writer = grant.lockMark && !grant.isReader && `${grant.token} ${grant.lockMark}`;
    let accepted = grant;
    if (!writer || !this.#writersAlone.has(writer)) {
      // A single-use token is not used yet, because this operation may have to give up.
      await this.#raise(grant, access === 'single-use' ? 'fence' : access);
      // The number is used up even then, or a replay could revive a refused request. The certificate was valid when
      // the request came, and may expire while it waits.
      if (grant.useNumber) accepted = { ...grant, useNumber: undefined, ensureHeld: undefined };
      await this.#endOlder(grant);
      if (this.#writersAlone.size === WRITERS_MAX) this.#writersAlone.clear();
      if (writer) this.#writersAlone.add(writer);
    }
    // This operation must be visible to newer ones before it reads the mark again, or neither would notice the other.
    await publishOperation(operation, grant, this.verifier.clock.wall(), this.#marks);
    await this.#raise(accepted, access);
  }

  /** Errors: `stale-token`, and those of `MarkStore.raise`. */
  async #raise(grant: VerifiedGrant, access: Access): Promise<void> {
    const { accepted, mark } = await this.#marks.raise(grant, access, this.verifier.clock.wall());
    if (!accepted) throw this.verifier.reportRejected(grant, mark);
  }

  /** Waits for the end of all older operations, and aborts them after `drain`. Errors: `conflict`. */
  async #endOlder(grant: VerifiedGrant): Promise<void> {
    const { directory } = this.#marks;
    const elsewhere = directory === undefined ? [] : olderRemoteOperations(directory, grant);
    const older = new Set([...olderOperations(this.#place, grant), ...elsewhere]);
    if (older.size === 0) return;
    const { promise: all, resolve } = deferred<void>();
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
  const text = `the guarded work on ${JSON.stringify(resource)} has already ended: await all of its steps`;
  return new HoldfastError('closed', text);
}

function stillRunning({ description }: Unfinished): HoldfastError {
  const text = `${description}: try again. If it never ends, restart the service that runs it`;
  return new HoldfastError('conflict', text);
}
