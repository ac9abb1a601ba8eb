/**
 * Records guard rejections on the backend, so that operators can see which stale holders came back.
 * Each combination of token and resource gets one record under `.holdfast/rejected/`, which is kept
 * for a day.
 *
 * Guards don't wait for the report. If the backend is unreachable, the record is lost, but the
 * operation is still rejected. Records are written at most once per second, no matter how often a
 * stale holder retries.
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

/** An operation that a guard rejected. */
export interface Rejection {
  readonly guard: string;
  readonly resource: string;
  readonly holder?: string | undefined;
  /** Missing if the client didn't send a valid token. Those rejections aren't recorded. */
  readonly token?: Token | undefined;
  readonly mark?: Token | undefined;
  /** The error's `details.holder` is the holder that advanced the high-water mark. */
  readonly error?: HoldfastError | undefined;
}

const RECORD_LIFE_MS = 86_400_000;
/** How long we keep adding records to one session. It's never renewed, and they expire with it. */
const SESSION_REUSE_MS = RECORD_LIFE_MS / 24;
const WRITE_INTERVAL_MS = 1_000;
/**
 * The maximum number of records per session. Real stale holders are rare, but without a limit, a
 * client could fill the store by sending made-up tokens to a guard that doesn't require signatures.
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
  readonly #canRecord: () => Promise<boolean>;
  readonly #closed = new AbortController();
  readonly #records = new Map<string, PendingRecord>();
  readonly #unsent = new Set<PendingRecord>();
  #count = 0;
  #session: UnrenewedSession | undefined;
  /** When to start over with a new session and an empty set of records. */
  #resetAtMs = 0;
  /** Included in each key, because several clients may report the same token. */
  #reporterId = '';
  #sending: Promise<void> | undefined;

  /** Rejections are dropped while `canRecord` returns false. */
  constructor(context: ReporterContext, canRecord = async () => true) {
    this.#context = context;
    this.#canRecord = canRecord;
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

  /** Waits briefly for pending records to be written. */
  async close(): Promise<void> {
    this.#closed.abort();
    if (this.#sending) await waitAtMost(this.#context.clock, WRITE_INTERVAL_MS, this.#sending);
  }

  /** Returns `undefined` if the session has `RECORDS_MAX` records already. */
  #recordFor(token: Token, about: string): PendingRecord | undefined {
    const nowMs = this.#context.clock.now();
    if (nowMs >= this.#resetAtMs) {
      // Existing records stay until their session expires. If a stale holder comes back, it gets a
      // new record.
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
        // These records are only informational, so drop them. The next rejection is written on a
        // new session.
        this.#session = undefined;
      }
      if (!signal.aborted)
        await sleep(this.#context.clock, WRITE_INTERVAL_MS, signal).catch(() => {});
    }
  }

  /**
   * Fills in missing newer holders. When a holder already knows that it lost the lock, the guard
   * rejects it without reading the high-water mark. Most resources are named after their lock, so
   * we look up that lock's current holder instead.
   */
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
    if (!(await abortable(this.#canRecord(), signal))) return;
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
