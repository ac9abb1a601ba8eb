/**
 * Admits operations on a resource that only this process changes. The mark alone would only keep stale operations from
 * *starting*. So a newer token also waits until the older operations have ended: no effect of an older holder comes
 * after the first effect of a newer one.
 */
import { deferred } from '../../base/deferred.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';
import type { TokenRule } from '../fence.ts';
import { GrantVerifier } from '../grants/grant-verifier.ts';
import { checkGuardOptions, type GuardOptions } from '../grants/guard-options.ts';
import type { PresentedGrant } from '../grants/presented-grant.ts';
import type { VerifiedGrant } from '../grants/verified-grant.ts';
import type { Access } from '../marks/mark.ts';
import { checkMarkStore, type MarkStore } from '../marks/mark-store.ts';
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

export interface TurnstileOptions extends GuardOptions {
  /** How long older operations may continue after a newer token has come. Then their signals abort. */
  readonly drainMs?: number | undefined;
  /** How long the newer token waits after the abort. Then it is refused, and can try again. */
  readonly abortMs?: number | undefined;
}

/** An operation that was admitted and has not ended. */
export interface Admission {
  readonly resource: string;
  readonly token: Token;
  readonly holder: string | undefined;
  /** Aborts when a newer token has come and `drainMs` is over, and when the work has failed. */
  readonly signal: AbortSignal;
  /** Throws after the signal has aborted, and after the operation has ended. Call it right before each effect. */
  ensure(): void;
  /** Aborts the signal. Call it before `leave` if the operation has failed: some of its steps may still run. */
  cancel(): void;
  /** Reports that the operation has ended and will have no more effects. Idempotent. */
  leave(): void;
}

const DRAIN_MS = 5_000;
const ABORT_MS = 5_000;
/** An aborted operation is cut off after this fraction of `abortMs`, so it ends before the newer token gives up. */
const CUT_OFF_FRACTION = 0.9;

export class Turnstile {
  readonly #verifier: GrantVerifier;
  readonly #marks: MarkStore;
  readonly #drainMs: number;
  readonly #abortMs: number;

  constructor(kind: string, marks: MarkStore, options: TurnstileOptions = {}) {
    checkGuardOptions(options, { drainMs: 'number', abortMs: 'number' });
    checkMarkStore(marks);
    this.#verifier = new GrantVerifier(kind, options);
    this.#marks = marks;
    this.#drainMs = options.drainMs ?? DRAIN_MS;
    this.#abortMs = options.abortMs ?? ABORT_MS;
  }

  /**
   * Errors: `stale`, `token-invalid`, `token-unsealed`; `conflict` when an older operation does not end even after its
   * abort. Then nothing was done, and the caller can try again.
   */
  async enter(
    presented: PresentedGrant,
    name: string,
    rule: TokenRule = 'reusable',
  ): Promise<Admission> {
    const operation = new Operation(this.#place);
    try {
      const grant = await this.#verifier.verify(presented, name);
      await this.#admit(operation, grant, rule);
      this.#verifier.reportAdmitted(grant);
      return admission(operation, grant);
    } catch (error) {
      operation.end();
      throw error;
    }
  }

  /**
   * Resolves when all operations have ended, including those that wait for admission and those of other guards with the
   * same marks.
   */
  async drain(): Promise<void> {
    for (let left = operationsAt(this.#place); left.length > 0; left = operationsAt(this.#place))
      await left[0]!.ended.promise;
  }

  /**
   * For an operation that was just aborted: calls `cutOff` shortly before the newer token gives up waiting. Returns a
   * function that cancels it.
   */
  scheduleCutOff(cutOff: () => void): () => void {
    const { clock } = this.#verifier;
    return clock.wakeAt(clock.now() + CUT_OFF_FRACTION * this.#abortMs, cutOff);
  }

  get #place(): Place {
    return placeOf(this.#marks);
  }

  async #admit(operation: Operation, grant: VerifiedGrant, rule: TokenRule): Promise<void> {
    // This keeps older operations out. A single-use token is not used yet, because this operation may have to give up.
    await this.#raise(grant, rule === 'single-use' ? 'admit' : rule);
    await this.#endOlder(grant);
    // This operation must be visible to newer ones before it reads the mark again, or neither would notice the other.
    await publishOperation(operation, grant, this.#verifier.clock.wall(), this.#marks);
    await this.#raise(grant, rule);
  }

  /** Errors: `stale`, and those of `MarkStore.raise`. */
  async #raise(grant: VerifiedGrant, access: Access): Promise<void> {
    const { admitted, mark } = await this.#marks.raise(grant, access, this.#verifier.clock.wall());
    if (!admitted) throw this.#verifier.reportRefused(grant, mark);
  }

  /** Waits for the end of all older operations, and aborts them after `drainMs`. Errors: `conflict`. */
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
      for (const each of older) each.abort(grant);
      if (await this.#endsWithin(all, this.#abortMs)) return;
      throw stillRunning([...older][0]!);
    } finally {
      for (const remove of removeListeners) remove();
      for (const each of elsewhere) each.close();
    }
  }

  #endsWithin(work: Promise<unknown>, withinMs: number): Promise<boolean> {
    const { clock } = this.#verifier;
    return new Promise((resolve) => {
      const cancel = clock.wakeAt(clock.now() + withinMs, () => resolve(false));
      void work.then(() => {
        cancel();
        resolve(true);
      });
    });
  }
}

function admission(operation: Operation, { resource, token, holder }: VerifiedGrant): Admission {
  const { signal } = operation;
  return {
    resource,
    token,
    holder,
    signal,
    ensure: () => {
      signal.throwIfAborted();
      if (operation.hasEnded) throw endedError(resource);
    },
    cancel: () => operation.cancel(endedError(resource)),
    leave: () => operation.end(),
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
