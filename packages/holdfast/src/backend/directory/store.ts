/**
 * Persists the state machine's steps with group commit. Waiting steps share one write and one sync,
 * and steps that don't change anything skip both.
 *
 * Renewals usually aren't written to disk, so a new owner has to give each session a full TTL. It
 * saves that countdown for later owners to continue, because otherwise a series of short-lived
 * owners could keep a dead session alive forever. The session's next renewal deletes the countdown.
 *
 * A session that outlives its process always has a saved countdown, because its TTL has to keep
 * running while the directory has no owner.
 */
import { toHex } from '../../base/bytes.ts';
import { tokenByClock } from '../../model/new-epoch.ts';
import type { FileStore } from '../../storage/file/store.ts';
import type { Table } from '../../storage/table.ts';
import type { Operation, SessionId } from '../contract.ts';
import type { LocalStore, Saved, SessionRow } from '../local/tables.ts';
import { isAhead, readClock, timeLeftMs } from './countdown.ts';
import type { DirectorySettings } from './options.ts';
import { Rows, readCounters } from './rows.ts';

/** Disk space for larger requests is only reserved on demand, which keeps small stores small. */
export const USUAL_REQUEST_BYTES: number = 2 ** 15;
/** The overhead per row that we add to a request's size when reserving disk space for it. */
const ROW_BYTES = 128;

interface Step {
  readonly bytes: number;
  run(): void;
  resolve(): void;
  reject(error: unknown): void;
}

export class DurableStore extends Rows implements LocalStore {
  /** The identity of the opening process, for each session that's tied to one. */
  readonly openers: Map<SessionId, string> = new Map();
  readonly #files: FileStore;
  readonly #settings: DirectorySettings;
  readonly #failed = new AbortController();
  readonly #waiting = new Set<Step>();
  /** The sessions whose remaining TTL may be saved on disk. */
  readonly #counted = new Map<SessionId, { readonly row: SessionRow; readonly leftMs: number }>();

  constructor(files: FileStore, table: Table, settings: DirectorySettings) {
    super(table);
    this.#files = files;
    this.#settings = settings;
  }

  /** Aborts when the disk fails or another process takes over, before any caller sees the error. */
  get failed(): AbortSignal {
    return this.#failed.signal;
  }

  /**
   * Runs in a new owner's first commit. `knownToken` is the highest token recorded outside the
   * table.
   */
  begin(knownToken: number): Saved & { readonly storeId: string } {
    const { clock, random } = this.#settings;
    const newId = (): string => toHex(random.bytes(8));
    const storeId = this.getStoreId() ?? newId();
    const counters = readCounters(this.table) ?? {
      backendId: newId(),
      epoch: newId(),
      lastToken: 0,
      lastSession: 0,
    };
    // Skip ahead in case this store replaces a lost one, or its disk was rolled back to a snapshot.
    const floor = Math.max(knownToken, tokenByClock(clock.wall()));
    counters.lastToken = Math.max(counters.lastToken, floor);
    counters.lastSession = Math.max(counters.lastSession, floor);
    this.saveStoreId(storeId);
    this.saveCounters(counters);
    const saved = this.load();
    this.#continueSessions(saved.sessions);
    return { ...saved, storeId };
  }

  commit<T>(callback: () => T, operations?: readonly Operation[]): Promise<T> {
    return new Promise((resolve, reject) => {
      this.failed.throwIfAborted();
      let result: T;
      const run = (): void => {
        result = callback();
      };
      const bytes = operations ? requestBytes(operations) : 0;
      this.#waiting.add({ bytes, run, resolve: () => resolve(result), reject });
      if (this.#waiting.size === 1) void this.#commitWaiting();
    });
  }

  async confirmRenewal(session: SessionId): Promise<void> {
    this.ensureOwned();
    const row = this.#counted.get(session)?.row;
    if (!row) return;
    if (row.life === 'ttl') {
      await this.commit(() => this.#counted.has(session) && this.#startCountdown(row));
    } else {
      await this.commit(() => this.deleteCountdown(session));
      this.#counted.delete(session);
    }
  }

  leftMs(session: SessionId): number {
    return this.#counted.get(session)!.leftMs;
  }

  ensureOwned(): void {
    try {
      this.#files.ensureReadable();
    } catch (error) {
      this.#failed.abort(error);
    }
    this.failed.throwIfAborted();
  }

  override saveSession(row: SessionRow): void {
    super.saveSession(row);
    if (row.number > 0) return;
    if (row.opener) this.openers.set(row.id, row.opener);
    if (row.life === 'ttl') this.#startCountdown(row);
  }

  override deleteSession(id: SessionId): void {
    super.deleteSession(id);
    this.openers.delete(id);
    this.#counted.delete(id);
  }

  async close(): Promise<void> {
    // Any error is reported to the callers of the waiting steps, so ignore it here.
    if (this.#waiting.size > 0) await this.commit(() => {}).catch(() => {});
    await this.#files.close();
  }

  #continueSessions(sessions: readonly SessionRow[]): void {
    const now = readClock(this.#settings.clock);
    for (const row of sessions) {
      const stored = this.getCountdown(row.id);
      const leftMs = stored ? timeLeftMs(stored, now, row.life) : row.ttlMs;
      if (!stored || isAhead(stored, now)) this.saveCountdown(row.id, { ...now, leftMs });
      this.#counted.set(row.id, { row, leftMs });
      if (row.opener) this.openers.set(row.id, row.opener);
    }
  }

  #startCountdown(row: SessionRow): void {
    this.saveCountdown(row.id, { ...readClock(this.#settings.clock), leftMs: row.ttlMs });
    this.#counted.set(row.id, { row, leftMs: row.ttlMs });
  }

  /** Commits the waiting steps. Whenever steps are waiting, exactly one such commit is queued. */
  async #commitWaiting(): Promise<void> {
    const [first] = this.#waiting;
    const bytesMax = Math.max(USUAL_REQUEST_BYTES, first!.bytes);
    const taken: Step[] = [];
    try {
      await this.#files.commit((table) => this.#runWaiting(table, bytesMax, taken), bytesMax);
      for (const step of taken) step.resolve();
    } catch (error) {
      this.#failed.abort(error);
      for (const step of [...taken, ...this.#waiting]) step.reject(error);
      this.#waiting.clear();
    }
  }

  #runWaiting(table: Table, bytesMax: number, taken: Step[]): void {
    const files = this.#files;
    this.table = table;
    for (const step of this.#waiting) {
      if (step.bytes > bytesMax || files.isBatchFull) return void this.#commitWaiting();
      this.#waiting.delete(step);
      taken.push(step);
      this.isFull = files.isDiskFull || this.#isOverQuota;
      step.run();
    }
  }

  get #isOverQuota(): boolean {
    const { quotaBytes } = this.#settings;
    // `usedBytes` is cheaper to check, but includes deleted rows that a snapshot still pins.
    return this.#files.usedBytes > quotaBytes && this.bytes > quotaBytes;
  }
}

function requestBytes(operations: readonly Operation[]): number {
  let rows = 0;
  for (const operation of operations) {
    if (operation.type === 'request') rows += operation.names.length;
    else rows += operation.type === 'write' ? operation.changes.length : 1;
  }
  return Buffer.byteLength(JSON.stringify(operations)) + rows * ROW_BYTES;
}
