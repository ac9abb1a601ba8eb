/**
 * Stores the state machine's rows in an ordered table. Keys are strings, and values are JSON.
 *
 *   C                             the counters
 *   D <session>                   a session's countdown (see `store.ts`)
 *   E <key>                       an ephemeral record's session, to avoid a full scan at startup
 *   I                             the store ID
 *   P <session> <request> <name>  a lock request's entry in a queue
 *   R <key>                       a record
 *   S <session>                   a session, with the results of its last batch
 */
import { type Bytes, concatBytes, equalBytes, text, utf8 } from '../../base/bytes.ts';
import { compareText } from '../../base/text.ts';
import { SIGNER_KEY } from '../../model/signer-key.ts';
import { type BackupEntry, readEntries } from '../../storage/backup.ts';
import type { Table, TableReader } from '../../storage/table.ts';
import type { PrefixQuery, Result, SessionId } from '../contract.ts';
import { NO_SPACE } from '../local/machine.ts';
import type { Counters, Place, RecordRow, Saved, SessionRow, Tables } from '../local/tables.ts';
import type { Countdown } from './countdown.ts';

/** A `no-space` result is stored as 0, because it's written exactly when space is scarce. */
type StoredSession = Omit<SessionRow, 'results'> & { readonly results: readonly (Result | 0)[] };

/** This byte never appears in UTF-8, so it sorts after every string. */
const AFTER_TEXT = Uint8Array.of(0xff);

export function readCounters(table: TableReader): Counters | undefined {
  return read(table, 'C');
}

/** Yields every row except the private key of a witness or a certified log. */
export function* readBackupRows(table: TableReader): Generator<BackupEntry> {
  const secret = utf8(`R${SIGNER_KEY}`);
  for (const entry of readEntries(table)) if (!equalBytes(entry.key, secret)) yield entry;
}

export class Rows implements Tables {
  isFull = false;
  /** Replaced on each commit. */
  table: Table;

  constructor(table: Table) {
    this.table = table;
  }

  get bytes(): number {
    return utf8('DEPRS').reduce((sum, section) => sum + this.table.bytesOf(section), 0);
  }

  /** Loads the saved state. The counters must already exist. */
  load(): Saved {
    return {
      counters: readCounters(this.table)!,
      sessions: this.#list<StoredSession>('S').map((row) => ({
        ...row,
        results: row.results.map((result) => result || NO_SPACE),
      })),
      places: this.#list('P'),
      ephemeral: this.#list('E'),
    };
  }

  getStoreId(): string | undefined {
    return read(this.table, 'I');
  }

  saveStoreId(id: string): void {
    this.#put('I', id);
  }

  saveCounters(counters: Counters): void {
    this.#put('C', counters);
  }

  saveSession(row: SessionRow): void {
    const results = row.results.map((result) => (result === NO_SPACE ? 0 : result));
    this.#put(`S${row.id}`, { ...row, results } satisfies StoredSession);
  }

  deleteSession(id: SessionId): void {
    this.#remove(`S${id}`);
    this.deleteCountdown(id);
  }

  getCountdown(id: SessionId): Countdown | undefined {
    return read(this.table, `D${id}`);
  }

  saveCountdown(id: SessionId, countdown: Countdown): void {
    this.#put(`D${id}`, countdown);
  }

  deleteCountdown(id: SessionId): void {
    this.#remove(`D${id}`);
  }

  savePlace(place: Place): void {
    this.#put(placeKey(place), place);
  }

  deletePlace(place: Place): void {
    this.#remove(placeKey(place));
  }

  getRecord(key: string): RecordRow | undefined {
    return read(this.table, `R${key}`);
  }

  listRecords({ prefix, after = '', limit }: PrefixQuery): RecordRow[] {
    const start = compareText(after, prefix) < 0 ? prefix : `${after}\0`;
    return this.#list(`R${prefix}`, `R${start}`, limit);
  }

  saveRecord(record: RecordRow): void {
    const { key, session } = record;
    this.#put(`R${key}`, record);
    if (session === undefined) this.#remove(`E${key}`);
    else this.#put(`E${key}`, { key, session });
  }

  deleteRecord(key: string): void {
    this.#remove(`R${key}`);
    this.#remove(`E${key}`);
  }

  #put(key: string, row: unknown): void {
    this.table.put(utf8(key), utf8(JSON.stringify(row)));
  }

  #remove(key: string): void {
    this.table.remove(utf8(key));
  }

  #list<T>(prefix: string, start = prefix, limit = Number.POSITIVE_INFINITY): T[] {
    const rows: T[] = [];
    const add = (_key: Bytes, value: Bytes): boolean => rows.push(JSON.parse(text(value))) < limit;
    this.table.scan(utf8(start), concatBytes(utf8(prefix), AFTER_TEXT), add, { borrow: true });
    return rows;
  }
}

function read<T>(table: TableReader, key: string): T | undefined {
  const value = table.get(utf8(key), true);
  return value && JSON.parse(text(value));
}

function placeKey({ session, id, name }: Place): string {
  return `P${session} ${id} ${name}`;
}
