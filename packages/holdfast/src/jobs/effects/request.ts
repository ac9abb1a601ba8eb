/** The checked arguments of `holdfast.effect` and `job.effect`. */
import type { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { parseDurationStrict } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import type { JobId } from '../../model/jobs.ts';
import type { EffectCall, EffectSettings } from '../calls.ts';
import type { Host, Limits } from '../host.ts';
import { IDEMPOTENCY_OPTIONS } from '../idempotency-keys.ts';
import { parseLimits } from '../limits.ts';
import type { Shutdown } from '../shutdown.ts';
import type { Statement } from '../store/statements.ts';
import type { Tables } from '../store/tables.ts';
import { encodePayload, type StoredPayload } from '../values.ts';

/** What the effects of one guard share. */
export interface EffectServices {
  readonly tables: Tables;
  readonly shutdown: Shutdown;
  /** Intents wait here and not in the pool, where responses would queue behind them. Those with `store` cannot use the spare connection. */
  readonly intents: Readonly<Record<'withStore' | 'others', ConcurrencyLimit>>;
}

/** The attempt of a job, as its effects see it. Its `commit` is fenced. */
export interface FencedAttempt extends Pick<Host, 'commit'> {
  readonly job: JobId;
  /** Finds a row while this attempt is the present one. */
  selectIfCurrent(): Statement<unknown[]>;
  /** Ends the attempt if that row was not found, or if the lease of its worker has expired. */
  confirm(isCurrent: boolean): void;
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
  /** Once this has aborted, no further call begins. */
  readonly draining: AbortSignal;
  readonly attempt?: FencedAttempt;
}

/** The unchecked arguments of `effect`. */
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

/** Errors: `invalid-argument`, `closed`. */
export function parseEffect(
  { tables, shutdown }: EffectServices,
  given: EffectArguments,
): EffectRequest {
  const { id, call, options } = given as Pick<EffectRequest, keyof EffectArguments>;
  const key = tables.keyOf(id);
  if (typeof call !== 'function')
    throw invalidArgument('expected effect(id, ({ idempotencyKey }) => …, options)');
  const limits = parseLimits(options, OPTIONS);
  if (options.store && options.payload === undefined)
    throw invalidArgument(
      `the effect "${id}" has \`store\` but no \`payload\`, so two requests that share its ID could send one thing and record another. Pass what the request asks for, as in effect(id, fn, { payload: { cents }, store }), or pass payload: null if the ID already determines that`,
    );
  if (!options.store && (options.lock ?? options.fence) !== undefined)
    throw invalidArgument('`lock` and `fence` cover only `store`, which this effect lacks');
  tables.host.checkCallback(options.store);
  const limitMs = Math.ceil(parseDurationStrict(options.timeout ?? '30s', 'timeout'));
  if (limitMs === 0) throw invalidArgument('timeout: expected more than 0');
  const idempotentMs = Math.floor(parseDurationStrict(options.idempotentFor ?? 0, 'idempotentFor'));
  if (idempotentMs > 0 && idempotentMs <= limitMs)
    throw invalidArgument('idempotentFor: expected more than the timeout of one call');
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
    draining: shutdown.draining,
  };
}
