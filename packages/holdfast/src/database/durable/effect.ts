/** A call to the outside, in four steps that each outlive the process: intent, call, answer, store. */

import { abortable, linkAbort } from '../../base/abort.ts';
import { deferred } from '../../base/deferred.ts';
import { parseDurationStrict } from '../../model/duration.ts';
import {
  abortError,
  errorMessage,
  HoldfastError,
  invalidArgument,
  withOutcome,
} from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import type { Texts } from '../dialect.ts';
import { WAIT_MS } from '../transaction.ts';
import { waitForTurn } from '../turns.ts';
import type { EffectAttempt, EffectOptions } from './calls.ts';
import { addAnswer, closeEffect, type EffectRow, idempotencyKey, isDecided } from './effect-row.ts';
import { ONCE_OPTIONS, prepareLock } from './once.ts';
import { type LockedRow, parseWait, type Request, type Rows, waitError } from './rows.ts';
import { decodeValue, encodeValue } from './values.ts';

interface Subject {
  readonly id: string;
  /** The attempt of a job to which the effect belongs. */
  readonly job?: {
    readonly name: string;
    readonly ttlMs: number;
    readonly signal: AbortSignal;
    ensureCurrent(texts: Texts): Promise<void>;
  };
}

type Options<Tx> = EffectOptions<Tx, unknown, unknown> & { readonly signal: AbortSignal };

const OPTIONS = {
  ...ONCE_OPTIONS,
  call: 'function',
  store: 'function',
  recover: 'function',
  hadNoEffect: 'function',
  timeLimit: true,
} as const;
/** How often one caller tries, even if `recover` would allow more. */
const CALLS_MAX = 3;
/** `store` itself may be what loses the lock each time. */
const STORES_MAX = 3;
const LOSSES: readonly string[] = ['grant-lost', 'session-lost', 'stale'];
const POLL_MS_MAX = 500;
/** A timer that is later than this reveals a pause. The process then gets as long to read an answer that has arrived. */
const PAUSE_MS = 250;

export async function runEffect<Tx, T>(
  rows: Rows<Tx>,
  subject: Subject,
  given: object,
): Promise<T> {
  const { id, job } = subject;
  const options = given as Options<Tx>;
  rows.checkId(id);
  checkOptions(options, OPTIONS);
  if (!options.call) throw invalidArgument('expected effect(id, { call })');
  const { signal, unlink } = linkAbort(options.signal, job?.signal, rows.closing);
  try {
    const turn = {
      key: `effect ${id}`,
      name: id,
      signal,
      waitMs: parseWait(options.wait),
      timeoutError: () => waitError(id),
    };
    const effect = new Effect(rows, subject, { ...options, signal });
    return decodeValue(await rows.turns.run(turn, () => effect.run()));
  } finally {
    unlink();
  }
}

/** One caller's part in an effect. */
class Effect<Tx> {
  readonly #rows: Rows<Tx>;
  readonly #subject: Subject;
  readonly #options: Options<Tx>;
  readonly #limitMs: number;
  readonly #waitUntilMs: number;
  readonly #underLock: ReturnType<typeof prepareLock>;
  #calls = 0;
  /** The last error of `call` or `recover`. */
  #cause: unknown;

  constructor(rows: Rows<Tx>, subject: Subject, options: Options<Tx>) {
    this.#rows = rows;
    this.#subject = subject;
    this.#options = options;
    this.#limitMs = parseDurationStrict(options.timeLimit ?? '30s', 'timeLimit');
    if (this.#limitMs === 0) throw invalidArgument('timeLimit: expected more than 0');
    this.#waitUntilMs = rows.clock.now() + (parseWait(options.wait) ?? Infinity);
    this.#underLock = prepareLock(rows, options);
  }

  /** Returns the stored result. */
  async run(): Promise<string | undefined> {
    const { signal } = this.#options;
    try {
      let row = await this.#callIfAllowed();
      for (let pauseMs = 25; row.state !== 'done'; pauseMs = Math.min(2 * pauseMs, POLL_MS_MAX)) {
        if (row.state === 'abandoned')
          throw new HoldfastError(
            'cancelled',
            `an operator has abandoned the effect "${this.#subject.id}"`,
            { outcome: 'unknown' },
          );
        if (row.state === 'answered') row = await this.#store(row);
        else if (row.state === 'called') row = await this.#awaitAnswer(row, pauseMs);
        else row = await this.#callIfAllowed();
      }
      return row.result;
    } catch (thrown) {
      const error =
        signal.aborted && thrown === signal.reason ? abortError(signal, 'rejected') : thrown;
      throw this.#calls > 0 && error !== this.#cause ? withOutcome(error, 'unknown') : error;
    }
  }

  /** Returns the newest row. `recovered` is the attempt after which `recover` has allowed another one. */
  #callIfAllowed(recovered?: string): Promise<EffectRow> {
    // A guard that closed between the intent and the call would leave a needless doubt.
    return this.#rows.beforeClose(() => this.#intendAndCall(recovered));
  }

  async #intendAndCall(recovered: string | undefined): Promise<EffectRow> {
    const { clock, context } = this.#rows;
    const { job, id } = this.#subject;
    const { wait, signal } = this.#options;
    const intent = this.#rows.createWriteId();
    let before: EffectRow | undefined;
    let own: EffectRow | undefined;
    const stored = await this.#update({ wait, signal }, async ({ row, save, texts }) => {
      if (
        row &&
        (isDecided(row) ||
          (row.state === 'called' && (row.intent !== recovered || row.hasHappened)))
      )
        return row;
      if (this.#calls >= CALLS_MAX)
        throw invalidArgument(
          `the timeLimit of "${id}" keeps ending before its call can begin: raise it`,
        );
      await job?.ensureCurrent(texts);
      before = row;
      const nowMs = clock.wall();
      own = await save({
        state: 'called',
        isOpen: true,
        intent,
        job: job?.name ?? row?.job,
        attempts: (row?.attempts ?? 0) + 1,
        holder: context?.identity.holder,
        firstCalledAtMs: row?.isOpen ? row.firstCalledAtMs : nowMs,
        deadlineAtMs: nowMs + this.#limitMs,
      });
      return own;
    }).catch((error) => {
      // The intent may have been committed, and only this process knows that no call follows.
      if (own) this.#withdraw(own, before).catch(() => {});
      throw error;
    });
    if (stored.intent !== intent || stored.state !== 'called') return stored;
    this.#calls++;
    // After the deadline, another caller may already have recovered the effect.
    if (clock.wall() >= stored.deadlineAtMs || signal.aborted)
      return await this.#awaitRecord(this.#withdraw(stored, before));
    const call = async (attempt: EffectAttempt) => {
      const ended = deferred<void>();
      const recording = this.#rows.beforeClose(() =>
        this.#call(stored, before, async () => {
          try {
            return await this.#options.call(attempt);
          } finally {
            ended.resolve();
          }
        }),
      );
      await Promise.race([ended.promise, recording]);
      return { recording };
    };
    const inTime = await this.#limit(stored, stored.deadlineAtMs - clock.wall(), call);
    return await (inTime ? this.#awaitRecord(inTime.recording) : this.#callIfAllowed());
  }

  /** Goes on when the caller has stopped waiting, so that a late answer is saved. */
  async #call(
    own: EffectRow,
    before: EffectRow | undefined,
    call: () => Promise<unknown>,
  ): Promise<EffectRow> {
    let answer: unknown;
    try {
      answer = await call();
    } catch (error) {
      this.#cause = error;
      if (this.#options.hadNoEffect?.(error) !== true)
        return await this.#record(own, (row) =>
          row.intent === own.intent ? { ...row, lastError: nameError(error) } : row,
        );
      await this.#withdraw(own, before);
      throw error;
    }
    const text = await this.#encode(own, answer);
    return await this.#record(own, (row) => addAnswer(row, own.intent, text));
  }

  async #encode(own: EffectRow, answer: unknown): Promise<string> {
    try {
      return encodeValue(answer, `the answer of "${this.#subject.id}"`);
    } catch (problem) {
      const doubt = {
        state: 'called',
        isOpen: true,
        hasHappened: true,
        lastError: 'the call has succeeded, but its answer is not JSON or too large',
      } as const;
      await this.#record(own, (row) => (isDecided(row) ? row : { ...row, ...doubt }));
      const text = `${errorMessage(problem)}. The effect has happened: resolve it with the data in error.answer`;
      // The property is not enumerable, so that loggers do not print a secret.
      throw Object.defineProperty(
        new HoldfastError('invalid-argument', text, { outcome: 'unknown' }),
        'answer',
        { value: answer },
      );
    }
  }

  /** Takes back an attempt that had no effect. The doubt about an earlier one remains. */
  #withdraw(own: EffectRow, before: EffectRow | undefined): Promise<EffectRow> {
    return this.#record(own, (row) => {
      if (row.intent !== own.intent || row.state !== 'called' || row.hasHappened) return row;
      return before
        ? { ...before, attempts: row.attempts }
        : { ...row, state: 'unused', isOpen: false };
    });
  }

  /** Waits a moment for the deadline of an attempt, and after it asks `recover`. */
  async #awaitAnswer(row: EffectRow, pauseMs: number): Promise<EffectRow> {
    const { clock } = this.#rows;
    const { signal, recover } = this.#options;
    const leftMs = row.deadlineAtMs - clock.wall();
    if (row.hasHappened || (!recover && (leftMs <= 0 || row.lastError)))
      throw this.#doubtError(row);
    if (leftMs > 0) {
      const patienceMs = this.#waitUntilMs - clock.now();
      if (patienceMs <= 0) throw waitError(this.#subject.id);
      await this.#rows.pause(Math.min(pauseMs, leftMs, patienceMs), signal);
      return await this.#callIfAllowed();
    }
    const recovery = await this.#limit(row, this.#limitMs, async (attempt) => {
      try {
        return await recover!(attempt);
      } catch (error) {
        this.#cause = error;
        return undefined;
      }
    });
    if (recovery === 'call-again' && this.#calls < CALLS_MAX)
      return await this.#callIfAllowed(row.intent);
    if (recovery && typeof recovery === 'object' && 'answer' in recovery) {
      const text = await this.#encode(row, recovery.answer);
      return await this.#awaitRecord(
        this.#record(row, (now) => (isDecided(now) ? now : addAnswer(now, 'recover', text))),
      );
    }
    const newest = await this.#callIfAllowed();
    if (newest.state === 'called' && newest.intent === row.intent) throw this.#doubtError(newest);
    return newest;
  }

  /** Takes a lost lock again, because no other caller may come to store the answer. */
  async #store(answered: EffectRow): Promise<EffectRow> {
    for (let tries = 1; ; tries++) {
      try {
        return await this.#tryStore(answered);
      } catch (error) {
        const isLost = HoldfastError.is(error) && LOSSES.includes(error.code);
        const mayRetry = this.#options.lock !== undefined && this.#rows.mayRepeat(this.#options);
        if (!isLost || !mayRetry || tries === STORES_MAX) throw error;
      }
    }
  }

  #tryStore(answered: EffectRow): Promise<EffectRow> {
    const { store } = this.#options;
    return this.#underLock((request) =>
      this.#update(request, async ({ row: stored, save, work }) => {
        // A database that went back in time has lost the answer, which this process still has.
        const row = stored && isDecided(stored) ? stored : answered;
        if (row.state !== 'answered') return row;
        const answer = decodeValue(row.answer);
        const value = store ? await work((tx) => store(tx, answer)) : answer;
        return await save({
          ...closeEffect(row, 'done'),
          result: encodeValue(value, `the result of "${this.#subject.id}"`),
        });
      }),
    );
  }

  /** Returns `undefined` if the task takes too long. */
  async #limit<T>(
    row: EffectRow,
    ms: number,
    task: (attempt: EffectAttempt) => Promise<T>,
  ): Promise<T | undefined> {
    const { clock } = this.#rows;
    const deadline = new AbortController();
    const atMs = clock.now() + ms;
    const abort = () =>
      deadline.abort(
        new HoldfastError('deadline-exceeded', 'the timeLimit of the effect has ended'),
      );
    let cancel = clock.wakeAt(atMs, () => {
      if (clock.now() - atMs < PAUSE_MS) abort();
      else cancel = clock.wakeAt(clock.now() + PAUSE_MS, abort);
    });
    const attempt = {
      key: idempotencyKey(row.name),
      signal: deadline.signal,
      firstCalledAt: new Date(row.firstCalledAtMs),
    };
    const run = async (): Promise<T | undefined> => {
      try {
        return await abortable(task(attempt), deadline.signal);
      } catch (error) {
        if (!deadline.signal.aborted) throw error;
        return undefined;
      } finally {
        cancel();
      }
    };
    return await abortable(run(), this.#options.signal);
  }

  /** Saves what only this process knows. It tries until the guard closes, and restores a row that is gone. */
  #record(own: EffectRow, change: (row: EffectRow) => EffectRow): Promise<EffectRow> {
    return this.#rows.beforeClose(() =>
      this.#update({ wait: Infinity }, ({ row = own, save }) => save(change(row))),
    );
  }

  /** `wait` and `signal` end the caller's wait, but not the recording. */
  async #awaitRecord(recording: Promise<EffectRow>): Promise<EffectRow> {
    const { wait, signal } = this.#options;
    const waitMs = wait === Infinity ? undefined : (parseWait(wait) ?? WAIT_MS);
    const patience = { waitMs, signal, timeoutError: () => waitError(this.#subject.id) };
    await waitForTurn(this.#rows.clock, patience, (limit) => abortable(recording, limit));
    return await recording;
  }

  #update(
    request: Request,
    change: (locked: LockedRow<Tx, EffectRow>) => Promise<EffectRow>,
  ): Promise<EffectRow> {
    const { id, job } = this.#subject;
    return this.#rows.update({ kind: 'effect', id }, { ...request, ttlMs: job?.ttlMs }, change);
  }

  #doubtError({ name, lastError = 'no answer came in time' }: EffectRow): HoldfastError {
    const text = `the effect "${this.#subject.id}" is in doubt (${lastError}). Ask its provider about the key ${idempotencyKey(name)}. Then call db.effects.resolve, or run \`holdfast effects resolve\``;
    return new HoldfastError('in-doubt', text, { outcome: 'unknown', cause: this.#cause });
  }
}

/** Leaves out the message, which may quote a request or an answer. */
function nameError(error: unknown): string {
  const { name, cause, status, code = cause?.code ?? status } = Object(error);
  return [name || 'Error', code].join(' ').trim().slice(0, 100);
}
