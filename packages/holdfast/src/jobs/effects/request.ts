/** Validates the arguments to `holdfast.effect` and `job.effect`. */

import { parseDurationStrict } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import type { JobId } from '../../model/jobs.ts';
import type { EffectCall, EffectSettings } from '../calls.ts';
import type { Host, Limits } from '../host.ts';
import { IDEMPOTENCY_OPTIONS } from '../idempotency-keys.ts';
import { parseLimits } from '../limits.ts';
import type { Shutdown } from '../shutdown.ts';
import type { CallQueue } from '../store/call-queue.ts';
import type { JobRow } from '../store/schema.ts';
import type { Statement } from '../store/statements.ts';
import type { Tables } from '../store/tables.ts';
import { encodePayload, type StoredPayload } from '../values.ts';

/** Shared by all of a guard's effects. */
export interface EffectServices {
  readonly tables: Tables;
  readonly shutdown: Shutdown;
  /**
   * Intent writes queue here rather than in the pool, where they would delay saving responses.
   * Effects with `store` have their own queue because they can't use the spare connection.
   */
  readonly intents: Readonly<Record<'withStore' | 'others', CallQueue>>;
}

/** The part of a job attempt that its effects use. `commit` is fenced. */
export interface FencedAttempt extends Pick<Host, 'commit'> {
  readonly job: JobId;
  readonly row: Pick<JobRow, 'enqueue_id'>;
  /** A query for the job's state. It finds nothing if another worker is taking the job over, if a newer attempt has started, or if the database lost one of our commits. */
  selectState(): Statement<Pick<JobRow, 'state'>[]>;
  /** Aborts the attempt unless that query found the job `running`, or if the worker's lease has expired. */
  confirm(state: JobRow['state'] | undefined): void;
  /** Registers an external call, which continues even if the attempt is aborted. The promise must not reject. */
  noteCall(call: Promise<unknown>): void;
  /** Registers the write that comes before an external call. The promise resolves once that write has succeeded or been withdrawn, and must not reject. */
  noteIntent(intent: Promise<unknown>): void;
}

export interface EffectRequest {
  readonly id: string;
  readonly key: string;
  readonly payload: StoredPayload;
  readonly call: (call: EffectCall<unknown>) => unknown;
  readonly options: EffectSettings<never, unknown, unknown, unknown>;
  readonly limits: Limits;
  readonly limitMs: number;
  readonly idempotentMs: number;
  /** No new calls start once this aborts. */
  readonly draining: AbortSignal;
  readonly attempt?: FencedAttempt;
}

/** The arguments to `effect`, before validation. */
export interface EffectArguments {
  readonly id: string;
  readonly call: unknown;
  readonly options: object;
}

const OPTIONS = {
  ...IDEMPOTENCY_OPTIONS,
  store: 'function',
  recover: 'function',
  hadNoEffect: 'function',
  timeout: true,
  idempotentFor: true,
} as const;

/** Throws `invalid-argument` if an argument is invalid, or `closed` if the guard is closed. */
export function parseEffect(
  { tables, shutdown }: EffectServices,
  given: EffectArguments,
): EffectRequest {
  const { id, call, options } = given as Pick<EffectRequest, keyof EffectArguments>;
  const key = tables.keyOf(id);
  if (typeof call !== 'function')
    throw invalidArgument('Expected effect(id, ({ idempotencyKey }) => …, options).');
  const limits = parseLimits(options, OPTIONS);
  if (options.store && options.payload === undefined)
    throw invalidArgument(
      `Effect "${id}" has \`store\` but no \`payload\`, so two requests that share its ID could send one thing and record another. Pass the request's data, as in effect(id, fn, { payload: { cents }, store }). If the ID already determines the data, pass payload: null.`,
    );
  if (!options.store && (options.lock ?? options.fence) !== undefined)
    throw invalidArgument(
      "`lock` and `fence` only apply to `store`, which this effect doesn't have. Add `store` or remove those options.",
    );
  tables.host.checkCallback(options.store);
  const limitMs = Math.ceil(parseDurationStrict(options.timeout ?? '30s', 'timeout'));
  if (limitMs === 0) throw invalidArgument('timeout: expected a duration greater than 0.');
  const idempotentMs = Math.floor(parseDurationStrict(options.idempotentFor ?? 0, 'idempotentFor'));
  if (idempotentMs > 0 && idempotentMs <= limitMs)
    throw invalidArgument("idempotentFor: expected a duration longer than the effect's timeout.");
  const payload = encodePayload(options.payload, id);
  return {
    id,
    key,
    call,
    payload,
    options,
    limits,
    limitMs,
    idempotentMs,
    draining: shutdown.rejecting,
  };
}
