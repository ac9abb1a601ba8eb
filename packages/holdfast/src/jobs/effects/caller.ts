/**
 * Makes an effect's external call. It records the intent to call beforehand, and saves the outcome
 * afterward, no matter how late that arrives.
 */

import { abortable } from '../../base/abort.ts';
import { setResponseTimeout, sleep, waitAtMost } from '../../base/clock.ts';
import { randomId } from '../../base/node/system.ts';
import { CLEANUP_MS_MAX } from '../../client/serverless.ts';
import { errorMessage, HoldfastError } from '../../model/errors.ts';
import type { EffectCall } from '../calls.ts';
import { describeFailure, nameError } from '../error-texts.ts';
import { WAIT_MS, waitError } from '../limits.ts';
import { missingRowError } from '../retention.ts';
import type { EffectRow } from '../store/schema.ts';
import type { Tables } from '../store/tables.ts';
import { decodeValue, encodeValue } from '../values.ts';
import { unsavedResponseError } from './errors.ts';
import type { EffectRequest, EffectServices } from './request.ts';
import {
  addResponse,
  type EffectChange,
  type EffectResponse,
  hasResponse,
  mayHaveExpired,
  toCompleted,
  withdraw,
} from './rules.ts';
import { insertEffect, linkTo, resumeJobs, updateEffect, type Write, write } from './table.ts';

/** The row that this caller wrote before making its call, and the row that it replaced. */
interface Intent {
  readonly row: EffectRow;
  readonly before: EffectRow | undefined;
}

type Outcome<T = unknown> = { readonly value: T } | { readonly error: unknown };

const LATE_INTENTS_MAX = 6;
const LIMIT_PART_MIN = 0.9;
const SAVE_AGAIN_AFTER_MS = 1_000;
const NO_RESPONSE = {
  has_happened: null,
  response: null,
  responded_by: null,
  response_hash: null,
  late_responses: null,
  has_unseen_response: null,
  result: null,
} as const;

export class Caller {
  /** How many external calls this caller has made. */
  calls = 0;
  /** The last error thrown by `call` or `recover`. */
  cause: unknown;
  /** Whether the code that started the effect is still awaiting it. */
  isAwaited = true;
  readonly #services: EffectServices;
  readonly #tables: Tables;
  readonly #request: EffectRequest;
  #lateIntents = 0;
  /** The most recent save, which continues even after an abort. */
  #saving: Promise<EffectRow> | undefined;
  #responded: { readonly row: EffectRow; readonly response: EffectResponse } | undefined;

  constructor(services: EffectServices, request: EffectRequest) {
    this.#services = services;
    this.#tables = services.tables;
    this.#request = request;
  }

  /**
   * Makes the call, unless the row has changed since `before`, and returns the latest row. In a
   * burst, a call can wait a long time for its turn, so we check `isStillAllowed` after that wait,
   * and skip the call if it returns false.
   */
  call(before: EffectRow | undefined, isStillAllowed = () => true): Promise<EffectRow | undefined> {
    const { shutdown } = this.#services;
    const { limits, draining, key } = this.#request;
    const intendAndCall = async () => {
      const { row, isOwn } = await this.#inTurn(async () =>
        isStillAllowed() ? await this.#intend(before) : { row: before, isOwn: false },
      );
      if (!row || !isOwn) return row;
      const intent = { row, before };
      const leftMs = row.deadline_at - this.#tables.now();
      if (this.#isTooLate(leftMs) || limits.signal?.aborted || draining.aborted)
        return await this.#awaitSave(this.#withdraw(intent));
      this.calls++;
      const { outcome, isInTime } = this.#start(this.#request.call, row, leftMs);
      this.#request.attempt?.noteCall(isInTime);
      const saving = outcome.then((known) => this.#saveOutcome(intent, known));
      saving.catch(() => {});
      if (await shutdown.calls.run(() => isInTime)) return await this.#awaitSave(saving);
      return await this.#tables.readConfirmed('effects', key, limits);
    };
    const calling = shutdown.effects.run(intendAndCall);
    const row = abortable(calling, limits.signal);
    const { isServerless, clock } = this.#tables.host;
    if (!isServerless) return row;
    // The response still has to be saved after an abort. Wait for that, because a frozen serverless
    // function would leave the effect in doubt.
    const saved = calling.catch(() => this.#saving).catch(() => {});
    return row.finally(() => waitAtMost(clock, this.#request.limitMs + CLEANUP_MS_MAX, saved));
  }

  /** Runs `recover`. If it finds a response, this saves the response and returns the latest row. */
  async recover(row: EffectRow): Promise<EffectRow | 'call-again' | 'unknown' | 'failed'> {
    const { options, limitMs, limits } = this.#request;
    const { outcome, isInTime } = this.#start(options.recover!, row, limitMs);
    if (!(await abortable(isInTime, limits.signal))) return 'failed';
    const known = await outcome;
    if ('error' in known) {
      this.cause = known.error;
      return 'failed';
    }
    if (known.value === 'call-again') return known.value;
    if (!('response' in Object(known.value))) return 'unknown';
    return await this.#awaitSave(this.#encodeAndSave(row, known.value!.response, null));
  }

  /**
   * Whether the database has lost a response that this caller received, for example in a restore.
   */
  hasLostResponse(row: EffectRow | undefined): boolean {
    return this.#responded !== undefined && !(row && hasResponse(row));
  }

  saveAgain(): Promise<EffectRow> {
    return this.#awaitSave(this.#saveResponse(this.#responded!.row, this.#responded!.response));
  }

  /**
   * Whether the effect's deadline is too close to start its external call. A late call could time
   * out and end up in doubt, or another caller may already have recovered the effect. If this keeps
   * happening because the database is slow, we settle for whatever time is left.
   */
  #isTooLate(leftMs: number): boolean {
    const neededMs =
      this.#lateIntents < LATE_INTENTS_MAX / 2 ? LIMIT_PART_MIN * this.#request.limitMs : 0;
    if (leftMs <= neededMs) this.#lateIntents++;
    return leftMs <= neededMs;
  }

  async #inTurn<T>(intend: () => Promise<T>): Promise<T> {
    const { clock } = this.#tables.host;
    const { options, limits, attempt } = this.#request;
    const queue = this.#services.intents[options.store ? 'withStore' : 'others'];
    const untilMs = clock.now() + (limits.waitMs ?? WAIT_MS);
    // Jobs queue separately, so that a burst of `holdfast.effect` calls can't hold them up.
    const lane = attempt ? 'jobs' : 'calls';
    await queue.enter({ lane, untilMs, isPatient: limits.waitMs === undefined });
    let hasSucceeded = false;
    try {
      const result = await intend();
      hasSucceeded = true;
      return result;
    } finally {
      queue.leave(hasSucceeded);
    }
  }

  async #intend(
    before: EffectRow | undefined,
  ): Promise<{ row: EffectRow | undefined; isOwn: boolean }> {
    const { attempt, limits, options, draining, key } = this.#request;
    draining.throwIfAborted();
    if (this.#lateIntents === LATE_INTENTS_MAX) {
      const text = `The timeout for effect "${this.#request.id}" keeps expiring before the call can start. Increase \`timeout\`.`;
      throw new HoldfastError('deadline-exceeded', text);
    }
    const intent = this.#prepareIntent(before);
    // `store` will need a pool connection, so hold off on the call while the pool is exhausted.
    const via = options.store ? 'pool' : undefined;
    let mayBeWritten = false;
    const writeIntent = async () => {
      // Check the attempt after writing the intent. That way, a cancellation either stops the call
      // or happens after the intent is recorded.
      const checks = attempt ? [attempt.selectState()] : [];
      const [count, current] = await this.#tables.run([intent.statement, ...checks], {
        ...limits,
        via,
      });
      mayBeWritten = true;
      const row =
        count === 1 ? intent.row : await this.#tables.readConfirmed('effects', key, limits);
      attempt?.confirm(current![0]?.state);
      return { row, isOwn: row?.call_id === intent.row.call_id && row.state === 'called' };
    };
    const writing = writeIntent();
    const writtenOrWithdrawn = writing.catch(async (error) => {
      // Withdraw the intent, since only this process knows that the call will never be made.
      if (mayBeWritten || Object(error).outcome === 'unknown')
        await this.#withdraw({ row: intent.row, before }).catch(() => {});
    });
    attempt?.noteIntent(writtenOrWithdrawn);
    return await writing;
  }

  #prepareIntent(before: EffectRow | undefined): Write {
    const tables = this.#tables;
    const { key, id, payload, limitMs, idempotentMs, options, attempt } = this.#request;
    const nowMs = tables.now();
    const first_called_at = before?.calls ? before.first_called_at : nowMs;
    // A retry has to finish before the idempotency key expires at the provider. Once that deadline
    // is stored, a later caller can't postpone it by passing a longer `idempotentFor`.
    const closesAtMs = Math.min(
      first_called_at + idempotentMs - limitMs,
      (before?.calls && before.retryable_until) || Infinity,
    );
    const intent = {
      ...payload,
      state: 'called',
      call_id: randomId(),
      calls: (before?.calls ?? 0) + 1,
      holder: tables.host.holder,
      error: null,
      error_detail: null,
      first_called_at,
      retryable_until: idempotentMs > 0 ? closesAtMs : null,
      has_store: options.store !== undefined,
      called_at: nowMs,
      deadline_at: nowMs + limitMs,
      retention_ms: Math.max(before?.retention_ms ?? 0, tables.host.retentionMs),
      expires_at: null,
    } as const;
    if (before) return updateEffect(tables, before, intent);
    return insertEffect(tables, {
      key,
      namespace: tables.namespace,
      id,
      ...intent,
      ...linkTo(attempt),
      ...NO_RESPONSE,
    });
  }

  /** Starts `call` or `recover`. `isInTime` resolves to false if it takes longer than `ms`. */
  #start<T>(
    task: (call: EffectCall<unknown>) => T | PromiseLike<T>,
    row: EffectRow,
    ms: number,
  ): { outcome: Promise<Outcome<T>>; isInTime: Promise<boolean> } {
    const { clock } = this.#tables.host;
    const isInTime = Promise.withResolvers<boolean>();
    const deadline = new AbortController();
    const abort = (): void => {
      isInTime.resolve(false);
      deadline.abort(new HoldfastError('deadline-exceeded', 'The effect timed out.'));
    };
    const cancelTimer = setResponseTimeout(clock, { atMs: clock.now() + ms, extensions: 1 }, abort);
    const call = {
      payload: decodeValue(row.payload),
      idempotencyKey: row.key,
      firstCalledAt: new Date(row.first_called_at),
      get signal() {
        return deadline.signal;
      },
    };
    const run = async (): Promise<Outcome<T>> => {
      try {
        return { value: await task(call) };
      } catch (error) {
        return { error };
      } finally {
        cancelTimer();
        isInTime.resolve(true);
      }
    };
    return { outcome: run(), isInTime: isInTime.promise };
  }

  async #saveOutcome(intent: Intent, outcome: Outcome): Promise<EffectRow> {
    const { call_id } = intent.row;
    if ('value' in outcome) return await this.#encodeAndSave(intent.row, outcome.value, call_id);
    this.cause = outcome.error;
    if (await this.#hadNoEffect(outcome.error)) {
      await this.#withdraw(intent);
      throw outcome.error;
    }
    const error = nameError(outcome.error);
    const { error_detail } = describeFailure(outcome.error);
    return await this.#save(intent.row, (row) => {
      if (row.call_id !== call_id || row.error !== null) return undefined;
      // `error_detail` may contain secrets, so it's erased when the effect completes. If this error
      // arrives after that, we don't store its detail at all.
      return row.state === 'completed' ? { error } : { error, error_detail };
    });
  }

  /** If the `hadNoEffect` callback itself throws, we assume that the call may have happened. */
  async #hadNoEffect(callError: unknown): Promise<boolean> {
    const { id, options } = this.#request;
    try {
      // Without the `await`, an async check that rejects would crash the process.
      return (await options.hadNoEffect?.(callError)) === true;
    } catch (error) {
      const { host } = this.#tables;
      const text = `hadNoEffect threw ${nameError(error)} for the effect "${id}", so Holdfast assumes that the call may have happened. Make it return false for errors that it doesn't recognize.`;
      host.log('error', text, { error, worker: host.holder });
      return false;
    }
  }

  async #encodeAndSave(seen: EffectRow, value: unknown, callId: string | null): Promise<EffectRow> {
    let text: string | null;
    try {
      text = encodeValue(value, `The response from "${seen.id}"`);
    } catch (problem) {
      const error = "the call succeeded, but its response is too large or isn't JSON";
      const doubt = {
        state: 'called',
        has_happened: true,
        error,
        error_detail: describeFailure(problem).error_detail,
        retryable_until: null,
        expires_at: null,
      } as const;
      const saved = await this.#save(seen, (row) =>
        hasResponse(row) || row.has_happened ? undefined : doubt,
      );
      throw unsavedResponseError(saved, errorMessage(problem), value);
    }
    return await this.#saveResponse(seen, {
      text,
      callId,
      isIdempotent: this.#request.idempotentMs > 0,
    });
  }

  #saveResponse(seen: EffectRow, response: EffectResponse): Promise<EffectRow> {
    this.#responded = { row: seen, response };
    return this.#save(seen, (row) => {
      const change = addResponse(row, response);
      const isCompleted = change?.state === 'responded' && !this.#request.options.store;
      return isCompleted
        ? { ...change, ...toCompleted(row, response.text, this.#tables.now()) }
        : change;
    });
  }

  #withdraw({ row: own, before }: Intent): Promise<EffectRow> {
    return this.#save(own, (row) =>
      withdraw(row, { callId: own.call_id, before }, this.#tables.now()),
    );
  }

  /**
   * Saves an outcome that only this process knows. It retries after any error until the guard
   * closes, and recreates the row if the database has lost it.
   */
  #save(seen: EffectRow, rule: (row: EffectRow) => EffectChange | undefined): Promise<EffectRow> {
    const tables = this.#tables;
    return this.#services.shutdown.effects.run(async () => {
      for (let row: EffectRow | undefined = seen; ;) {
        const change = rule(row ?? seen);
        if (!change) return row ?? seen;
        if (change.state !== 'unused') this.#ensureNotPruned(seen, row);
        const next: Write = row
          ? updateEffect(tables, row, change)
          : insertEffect(tables, { ...seen, ...change });
        row = await this.#writeUntilClosed(next);
        if (row?.version !== next.row.version) continue;
        // While the response was still unsaved, an attempt may have marked the effect's job as in
        // doubt, so we resume that job.
        const mayBeInDoubt = !this.#request.attempt || !this.isAwaited;
        if (mayBeInDoubt && row.state !== 'called') await resumeJobs(tables, row);
        return row;
      }
    });
  }

  /** If the effect has finished and been pruned since we saw it, saving our outcome would bring it back, and `store` would run again. */
  #ensureNotPruned(seen: EffectRow, stored: EffectRow | undefined): void {
    const { host } = this.#tables;
    const isSameEffect = stored?.first_called_at === seen.first_called_at;
    if (isSameEffect || !mayHaveExpired(seen, this.#tables.now())) return;
    const error = missingRowError(`Effect "${seen.id}"`);
    // Log the error too, because whoever started the effect may have stopped waiting long ago.
    const text = `Couldn't save the outcome of a call that may have happened twice: ${error.message}`;
    host.log('error', text, { error, worker: host.holder });
    throw error;
  }

  async #writeUntilClosed(next: Write): Promise<EffectRow | undefined> {
    const { host, closed } = this.#tables;
    for (let tries = 0; ; tries++) {
      try {
        return await write(this.#tables, next, {});
      } catch (error) {
        const text = `Couldn't save the outcome of effect "${next.row.id}": ${errorMessage(error)}`;
        if (tries === 0) host.log('error', text, { error, worker: host.holder });
        await sleep(host.clock, SAVE_AGAIN_AFTER_MS, closed);
      }
    }
  }

  /** `waitTimeout` and `signal` stop the caller from waiting, but the save continues. */
  async #awaitSave(saving: Promise<EffectRow>): Promise<EffectRow> {
    const { id, limits } = this.#request;
    this.#saving = saving;
    const row = await waitAtMost(
      this.#tables.host.clock,
      limits.waitMs ?? WAIT_MS,
      abortable(saving, limits.signal),
    );
    if (!row) throw waitError(id);
    return row;
  }
}
