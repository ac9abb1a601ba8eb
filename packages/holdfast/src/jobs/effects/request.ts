/** The checked arguments of `db.effect` and `job.effect`. */
import type { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import { parseDurationStrict } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import type { JobId } from '../../model/work.ts';
import type { EffectOptions } from '../calls.ts';
import type { Host, Limits } from '../host.ts';
import { parseLimits } from '../limits.ts';
import { ONCE_OPTIONS } from '../once.ts';
import type { Shutdown } from '../shutdown.ts';
import type { Statement } from '../store/statements.ts';
import type { Tables } from '../store/tables.ts';
import { encodeInput, type StoredInput } from '../values.ts';

/** What the effects of one guard share. */
export interface EffectServices {
  readonly tables: Tables;
  readonly shutdown: Shutdown;
  /** Intents wait here and not in the pool, where answers would queue behind them. Those with `store` cannot use the spare connection. */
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
  readonly input: StoredInput;
  readonly options: EffectOptions<never, unknown, unknown, unknown>;
  readonly limits: Limits;
  readonly limitMs: number;
  readonly idempotentMs: number;
  /** Once this has aborted, no further call begins. */
  readonly draining: AbortSignal;
  readonly attempt?: FencedAttempt;
}

const OPTIONS = {
  ...ONCE_OPTIONS,
  call: 'function',
  store: 'function',
  recover: 'function',
  hadNoEffect: 'function',
  timeLimit: true,
  idempotentFor: true,
} as const;

/** Errors: `invalid-argument`, `closed`. */
export function parseEffect(
  { tables, shutdown }: EffectServices,
  id: string,
  given: object,
): EffectRequest {
  const options = given as EffectRequest['options'];
  const key = tables.keyOf(id);
  const limits = parseLimits(options, OPTIONS);
  if (!options.call) throw invalidArgument('expected effect(id, { call })');
  if (!options.store && (options.lock ?? options.grant) !== undefined)
    throw invalidArgument('`lock` and `grant` cover only `store`, which this effect lacks');
  tables.host.checkWork(options.store);
  const limitMs = Math.ceil(parseDurationStrict(options.timeLimit ?? '30s', 'timeLimit'));
  if (limitMs === 0) throw invalidArgument('timeLimit: expected more than 0');
  const idempotentMs = Math.floor(parseDurationStrict(options.idempotentFor ?? 0, 'idempotentFor'));
  if (idempotentMs > 0 && idempotentMs <= limitMs)
    throw invalidArgument('idempotentFor: expected more than the timeLimit of one call');
  const input = encodeInput(options.input, id);
  return { id, key, input, options, limits, limitMs, idempotentMs, draining: shutdown.draining };
}
