/**
 * Sends requests to the database, and detects that it was restored.
 *
 * Each request contains the newest revision and era that this client has seen. The database compares them
 * first. If the store was restored or replaced, it does nothing and answers `regressed`. After that, the
 * client requires a revision that only a new history can have (`sql/procedures.ts`), or a higher era. So its
 * requests stay refused, even if the old history continues past the revision that the client had seen.
 */
import { abortAfter, type Clock } from '../../base/clock.ts';
import { SEARCH_PATH } from '../../base/search-path.ts';
import type { Header } from '../../kv/model/transaction.ts';
import type { Driver } from './driver.ts';
import { type Json, literal } from './encode.ts';
import { concernsSchema, ExchangeError, faultOf, whileRestoring } from './faults.ts';
import { PLANNER_SETTINGS } from './sql/procedures.ts';

/** The head of every answer. */
export interface Answer {
  readonly h: number;
  readonly era: number;
  /**
   * Identifies the last event that may have lost changes, such as a failover. Another value means a new loss.
   */
  readonly loss: number;
  /** The identity of the history. */
  readonly c: string;
  readonly compacted: number;
  /** Milliseconds until the next lease expires; `null` if there is none. */
  readonly due: number | null;
  /** One answer for each request of the batch. Writes at the end of the batch have no answer if they did not run. */
  readonly a: readonly unknown[];
}

/** The position of the store, and the revision with which a new history would begin. */
type Regression = readonly [cluster: string, era: number, revision: number, clockRevision: number];

interface Verdict {
  readonly standby?: true;
  /** The database was promoted or restored, and no write has raised the era since. */
  readonly moved?: true;
  readonly regressed?: Regression;
}

export type Procedure = 'apply' | 'read' | 'poll';

export interface AskOptions {
  /** Do not send the revision and era that this client has seen. */
  readonly blind?: boolean;
  readonly signal?: AbortSignal | undefined;
}

/** The lowest position that the store must have. */
interface Seen {
  readonly cluster: string;
  readonly era: number;
  readonly revision: number;
  readonly loss: number;
  /** The client requires this position, but has not seen it in an answer. Only a new history can reach it. */
  readonly isOnlyRequired?: boolean;
}

/** Sets the search path for the rest of the message, which is one transaction. */
const LOCAL_PATH = `set local search_path = ${SEARCH_PATH}; `;

export interface ExchangeOptions {
  readonly driver: Driver;
  readonly schema: string;
  readonly clock: Clock;
  /** The time limit of one attempt. A call may need several. */
  readonly attemptMs: number;
}

/** If true, the connection is closed: its address or proxy may by now lead a new connection to another server. */
function isFromFormerPrimary(result: string | null): boolean {
  return result !== null && /^\{"(standby|regressed)"/.test(result);
}

export class Exchange {
  readonly #options: ExchangeOptions;
  /**
   * The time limit in the database. It is shorter than that of the client, so that the client learns the
   * outcome.
   */
  readonly #limitMs: number;
  #seen: Seen | undefined;
  /**
   * The position required of another store, while that store answers. `#seen` is kept, because the known
   * store may come back.
   */
  #foreign: Seen | undefined;
  #onAnswer: (answer: Answer) => void = () => {};
  #eraWanted = 0;
  /** For each era that this client has raised: the era in which its history began. */
  readonly #raisedFrom = new Map<number, number>();

  constructor(options: ExchangeOptions) {
    this.#options = options;
    this.#limitMs = Math.max(50, Math.round(options.attemptMs * 0.9));
  }

  /** Calls the listener with every answer. */
  onAnswer(listener: (answer: Answer) => void): void {
    this.#onAnswer = listener;
  }

  get header(): Header {
    return { revision: this.#seen?.revision ?? 0, era: this.#seen?.era ?? 0 };
  }

  /**
   * Names the history of an answer, by default of the newest one. Revisions of different histories cannot be compared. An era
   * that another client has raised counts as a new history, because operators raise it after a restore.
   */
  historyOf({ loss = 0, era = 0 }: Partial<Seen> = this.#seen ?? {}): string {
    return `${loss}/${this.#raisedFrom.get(era) ?? era}`;
  }

  /**
   * Call before this client raises the era. The client's watches continue, because a store that has lost
   * changes refuses the request. Returns a function to call if the request fails.
   */
  beforeRaise(era: number): () => void {
    const present = this.header.era;
    if (era <= present) return () => {};
    this.#raisedFrom.set(era, this.#raisedFrom.get(present) ?? present);
    return () => this.#raisedFrom.delete(era);
  }

  /** After a restore, the lowest era that `raiseEra` must set; otherwise 0. */
  get eraWanted(): number {
    return this.#eraWanted;
  }

  async ask(procedure: Procedure, body: Json, options: AskOptions = {}): Promise<Answer> {
    const foreign = this.#foreign;
    const text = await this.#send(this.#message(procedure, body, options), options.signal);
    const answer = JSON.parse(text ?? 'null') as (Answer & Verdict) | null;
    if (answer === null) {
      const message = 'the tables of the schema are empty';
      throw new ExchangeError(whileRestoring({ message, mayBeApplied: true, cause: undefined }));
    }
    if (answer.moved) {
      await this.ask('apply', { items: [] }, options);
      return this.ask(procedure, body, options);
    }
    const refusedBy = answer.regressed?.[0];
    // The known store is back. It refused the request, which required the position of the other store.
    if (foreign && refusedBy !== foreign.cluster && refusedBy === this.#seen?.cluster) {
      this.#foreign = undefined;
      return this.ask(procedure, body, options);
    }
    const isUnchecked = options.blind && answer.c && this.#seen && answer.c !== this.#seen.cluster;
    // Does not check a blind answer from another store. Otherwise a status request would make this client accept it.
    if (!isUnchecked) this.#checkAnswer(answer);
    return answer;
  }

  /** Runs a statement with the time limit of an attempt. */
  async run(sql: string, signal?: AbortSignal, attemptMs?: number): Promise<string | null> {
    return await this.#send(LOCAL_PATH + sql, signal, attemptMs);
  }

  async #send(
    sql: string,
    signal: AbortSignal | undefined,
    attemptMs: number = this.#options.attemptMs,
  ): Promise<string | null> {
    const { driver, clock } = this.#options;
    const attempt = abortAfter(clock, attemptMs, undefined, signal);
    try {
      return await driver.run(sql, attempt.signal, isFromFormerPrimary);
    } catch (error) {
      const fault = faultOf(error);
      const hasVanished = this.#seen && concernsSchema(fault);
      throw new ExchangeError(hasVanished ? whileRestoring(fault) : fault);
    } finally {
      attempt.unlink();
    }
  }

  /** Accepts the history of this answer after the era was raised. */
  accept(answer: Answer): void {
    this.#remember(answer);
  }

  #message(procedure: Procedure, body: Json, { blind = false }: AskOptions): string {
    const { schema } = this.#options;
    const seen = this.#foreign ?? this.#seen;
    const claim = seen && !blind && { seen: [seen.cluster, seen.era, seen.revision] };
    if (procedure === 'apply') {
      const argument = literal({ ...body, ...claim, wait: this.#limitMs });
      return `call ${schema}.apply_v4(${argument}::jsonb, '')`;
    }
    return (
      `${LOCAL_PATH}set transaction isolation level read committed; ` +
      `select set_config('statement_timeout', '${this.#limitMs}', true), ${PLANNER_SETTINGS}; ` +
      `select ${schema}.${procedure}_v4(${literal({ ...body, ...claim })}::jsonb) as result`
    );
  }

  #checkAnswer(answer: Answer & Verdict): void {
    if (answer.standby) {
      const message = 'the database is a standby and cannot answer';
      throw new ExchangeError({
        code: 'unavailable',
        message,
        mayBeApplied: false,
        canRetry: true,
        cause: undefined,
      });
    }
    if (answer.regressed) throw this.#regressionError(answer.regressed);
    const { header } = this;
    const isNewer =
      answer.era > header.era || (answer.era === header.era && answer.h > header.revision);
    if (isNewer) this.#remember(answer);
    this.#onAnswer(answer);
  }

  #remember({ c, era, h, loss }: Answer): void {
    this.#seen = { cluster: c, era, revision: h, loss };
    this.#foreign = undefined;
    this.#eraWanted = 0;
  }

  #regressionError([cluster, era, revision, clockRevision]: Regression): ExchangeError {
    const seen = this.#seen!;
    this.#eraWanted ||= seen.era + 1;
    // A store with a lower era, such as a former primary, needs no new requirement: further writes cannot
    // raise its era. The current primary may answer the next request.
    const isKnown = cluster === seen.cluster;
    const hasRequirement = isKnown ? seen.isOnlyRequired : cluster === this.#foreign?.cluster;
    if (era >= seen.era && !hasRequirement) {
      // If the clock of the database is behind, only a higher era shows a new history.
      const isBehind = clockRevision <= Math.max(seen.revision, revision);
      const wanted = isBehind ? { era: seen.era + 1 } : { revision: clockRevision };
      const required = { ...seen, cluster, ...wanted, isOnlyRequired: true };
      if (isKnown) this.#seen = required;
      else this.#foreign = required;
    }
    const what = isKnown
      ? `is at era ${era}, revision ${revision}, which is older than what this client has seen`
      : 'was replaced by another one';
    const message = `the store ${what}: run holdfast advance`;
    return new ExchangeError({
      code: 'era-regressed',
      message,
      mayBeApplied: false,
      canRetry: false,
      cause: undefined,
    });
  }
}
