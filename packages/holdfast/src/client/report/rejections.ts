/**
 * Reports the refusals of guards to the backend, so that operators can see which stale holders came back.
 * Each token and resource has one record below `.holdfast/rejected/`, which is kept for a day.
 *
 * Guards do not wait for the report. If the backend cannot be reached, the record is lost, but the
 * operation was refused all the same. Records are written at most once a second, however often a stale
 * holder tries.
 */
import { abortable } from '../../base/abort.ts';
import { sleep, waitAtMost } from '../../base/clock.ts';
import type { HoldfastError } from '../../model/errors.ts';
import { reservedKey } from '../../model/names.ts';
import type { Token } from '../../model/token.ts';
import { withLimits } from '../limits.ts';
import type { Reader } from '../reader.ts';
import type { SessionContext } from '../session/context.ts';
import { RESPONSE_MS_MAX } from '../session/requests.ts';
import type { Sessions, UnrenewedSession } from '../session/sessions.ts';
import type { RejectionRecord } from './rejection-record.ts';

/** An operation that a guard refused. */
export interface Rejection {
  readonly guard: string;
  readonly resource: string;
  readonly holder?: string | undefined;
  /** Absent if the client presented no valid token. Such refusals are not recorded. */
  readonly token?: Token | undefined;
  readonly mark?: Token | undefined;
  /** Its `details.holder` is the holder that has raised the mark. */
  readonly error?: HoldfastError | undefined;
}

const RECORD_LIFE_MS = 86_400_000;
/** New records get a new session after this time, because a session is never renewed. */
const SESSION_REUSE_MS = RECORD_LIFE_MS / 24;
const WRITE_INTERVAL_MS = 1_000;
/**
 * The maximum number of records on one session. Stale holders are few, but a client that invents tokens could otherwise
 * fill the store through a guard that accepts tokens without a signature.
 */
const RECORDS_MAX = 100;

interface ReporterContext extends SessionContext {
  readonly reader: Reader;
  readonly sessions: Sessions;
}

interface PendingRecord {
  readonly token: Token;
  readonly number: number;
  record: RejectionRecord | undefined;
}

export class RejectionReporter {
  readonly #context: ReporterContext;
  readonly #closed = new AbortController();
  readonly #records = new Map<string, PendingRecord>();
  readonly #unsent = new Set<PendingRecord>();
  #count = 0;
  #session: UnrenewedSession | undefined;
  /** When the records and the session are replaced. */
  #resetAtMs = 0;
  /** A part of the keys, because several clients may report the same token. */
  #reporterId = '';
  #sending: Promise<void> | undefined;

  constructor(context: ReporterContext) {
    this.#context = context;
  }

  report(rejection: Rejection): void {
    const { token, guard, resource, holder, mark } = rejection;
    if (token === undefined || this.#closed.signal.aborted) return;
    const pending = this.#recordFor(token, `${guard} ${resource}`);
    if (!pending) return;
    const lastMs = this.#context.clock.wall();
    const { times = 0, firstMs = lastMs } = pending.record ?? {};
    const newerHolder = rejection.error?.details?.holder ?? pending.record?.newerHolder;
    pending.record = {
      guard,
      resource,
      holder,
      newerHolder,
      mark,
      times: times + 1,
      firstMs,
      lastMs,
    };
    this.#unsent.add(pending);
    const { inClientContext } = this.#context.requests;
    this.#sending ??= inClientContext(() => this.#sendAll()).finally(() => {
      this.#sending = undefined;
    });
  }

  /** Waits a short time until the pending records are written. */
  async close(): Promise<void> {
    this.#closed.abort();
    if (this.#sending) await waitAtMost(this.#context.clock, WRITE_INTERVAL_MS, this.#sending);
  }

  /** Returns `undefined` if the session has `RECORDS_MAX` records already. */
  #recordFor(token: Token, about: string): PendingRecord | undefined {
    const nowMs = this.#context.clock.now();
    if (nowMs >= this.#resetAtMs) {
      // The written records stay until their session ends. A stale holder that returns gets a new record.
      this.#records.clear();
      this.#session = undefined;
      this.#resetAtMs = nowMs + SESSION_REUSE_MS;
    }
    const name = `${token} ${about}`;
    const known = this.#records.get(name);
    if (known || this.#records.size >= RECORDS_MAX) return known;
    const pending = { token, number: this.#count++, record: undefined };
    this.#records.set(name, pending);
    return pending;
  }

  async #sendAll(): Promise<void> {
    const { signal } = this.#closed;
    while (this.#unsent.size > 0) {
      const records = [...this.#unsent];
      this.#unsent.clear();
      try {
        await withLimits(this.#context, { waitTimeout: RESPONSE_MS_MAX }, (limit) =>
          this.#write(records, limit),
        );
      } catch {
        // The records only inform. The next refusal is written on a new session.
        this.#session = undefined;
      }
      if (!signal.aborted)
        await sleep(this.#context.clock, WRITE_INTERVAL_MS, signal).catch(() => {});
    }
  }

  /** A holder that knows of its loss is refused without a look at the mark. Most resources have the name of their lock. */
  async #findNewerHolders(records: readonly PendingRecord[]): Promise<void> {
    const { reader, closed } = this.#context;
    const unknown = records.filter(({ record }) => !record!.newerHolder);
    if (unknown.length === 0) return;
    const queues = await reader.glanceAt(
      [...new Set(unknown.map(({ record }) => record!.resource))],
      closed,
    );
    for (const pending of unknown) {
      const holders = queues?.find(({ name }) => name === pending.record!.resource)?.holders;
      const newer = holders?.find(({ token }) => token > pending.token);
      if (newer) pending.record = { ...pending.record!, newerHolder: newer.holder };
    }
  }

  async #write(records: readonly PendingRecord[], signal: AbortSignal): Promise<void> {
    const { sessions, namespace } = this.#context;
    await abortable(this.#findNewerHolders(records.slice(-RECORDS_MAX)), signal);
    this.#session ??= await sessions.openUnrenewed(RECORD_LIFE_MS, signal);
    this.#reporterId ||= this.#session.id;
    const changes = records.slice(-RECORDS_MAX).map(({ token, number, record }) => ({
      key: namespace + reservedKey('rejected', String(token), `by-${this.#reporterId}-${number}`),
      value: JSON.stringify(record),
      isEphemeral: true,
    }));
    await this.#session.send({ type: 'write', expect: [], holds: [], changes }, signal);
  }
}
