/**
 * Stores high-water marks for resources that can't store their own: HTTP services, devices, and
 * caches. These guards durably advance the mark *before* an operation starts, so the mark never
 * lags behind the resource.
 */
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';
import { NO_MARK } from '../fence.ts';
import type { GuardOptions } from '../grants/guard-options.ts';
import { rejectGrant, type VerifiedGrant } from '../grants/verified-grant.ts';
import {
  type Access,
  compareWithMark,
  decodeMark,
  ensureComparable,
  highestToken,
  type Mark,
  type MarkVerdict,
  undoneMark,
} from './mark.ts';
import { MarkTable, type TableAccess, type TableReader } from './mark-table.ts';
import { Pruning } from './pruning.ts';
import { addNumber } from './used-numbers.ts';

export interface MarkStore {
  /** Where the marks are stored. */
  readonly directory?: string;
  /**
   * Identifies the directory, which can have several paths. Stores with the same ID share their
   * marks.
   */
  readonly directoryId?: string;
  /**
   * Checks the token and advances the mark in one durable step. Can throw `storage-failed`,
   * `corrupt`, or `closed`.
   */
  raise(grant: VerifiedGrant, access: Access, atMs: number): Promise<MarkVerdict>;
  /**
   * Returns the resource's mark, or the floor (see `Mark.isFloor`) if the mark may have been
   * pruned.
   */
  mark(resource: string): Promise<Mark>;
  close(): Promise<void>;
}

/** The key for the first backend ID that was accepted. */
const BACKEND_ID = 'backend-id';
/**
 * The key for the first certified grant's witnesses. Once it's set, only grants that they certified
 * are accepted.
 */
const WITNESSES = 'witnesses';
/** The key for the floor, which is the highest token among all pruned marks. */
const FLOOR = 'floor';
const MARK = 'mark/';
/** Limits the size of one transaction. */
const SWEPT_MARKS_MAX = 1_000;

type Marks = Pick<TableAccess, 'get' | 'put'>;

/** A mark can only be pruned if the guard that stored it has `markRetention` set. */
type Entry = Mark & { readonly isPrunable?: true };

interface Use {
  readonly access: Access;
  readonly atMs: number;
  readonly pruning?: Pruning | undefined;
}

/**
 * Advances all of a grant's marks, or none of them. Can throw `lock-lost`, `wrong-lock`,
 * `backend-mismatch`, or `invalid-proof`.
 */
export function raiseMarks(marks: Marks, grant: VerifiedGrant, use: Use): MarkVerdict {
  const { resource, permitOf, lock, lockMark, certifiedBy, useNumber } = grant;
  const { access, atMs } = use;
  const witnesses = marks.get(WITNESSES);
  if (witnesses && witnesses !== certifiedBy) {
    const text = `This resource only accepts grants certified by ${witnesses}. Use the same \`witnesses\` option in every guard that shares its high-water marks.`;
    rejectGrant(grant, new HoldfastError('wrong-lock', text));
  }
  const backendId = marks.get(BACKEND_ID) as string | undefined;
  // For a semaphore, the lock's name is stored in a mark that all of its permits share.
  const shared = permitOf === undefined ? undefined : markIn(marks, permitOf);
  ensureComparable({ backendId, lock: shared?.lock }, grant);
  const own = markIn(marks, resource);
  const verdict = compareWithMark(
    own.isFloor ? standIn(marks, own, grant) : own,
    grant,
    access,
    atMs,
  );
  if (!verdict.accepted) return verdict;
  if (lockMark !== undefined) {
    // The `single-use` rule applies to one resource, not the whole lock. Omit `lock`, because it's
    // already part of this mark's name.
    const ofLock = { ...grant, lock: undefined };
    const lockAccess = access === 'read' ? 'read' : 'reusable';
    const whole = compareWithMark(markIn(marks, lockMark), ofLock, lockAccess, atMs);
    if (!whole.accepted) return whole;
    const used = useNumber && addNumber(grant, useNumber, whole.mark.used);
    const changed = used ? { mark: { ...whole.mark, used }, raised: true } : whole;
    store(marks, lockMark, { ...changed, ...use });
  }
  if (permitOf !== undefined) {
    const mark = { token: NO_MARK, ...decodeMark(marks.get(MARK + permitOf)), lock };
    store(marks, permitOf, { mark, raised: shared?.lock === undefined, ...use });
  }
  store(marks, resource, { ...verdict, ...use });
  if (grant.backendId && !backendId) marks.put(BACKEND_ID, grant.backendId);
  if (certifiedBy && !witnesses) marks.put(WITNESSES, certifiedBy);
  return verdict;
}

/**
 * Picks the mark to use for a resource that has none. Every write also advances the lock-wide mark,
 * so it's safe to use that mark when it's below the floor. Otherwise, the floor would block a
 * long-running holder from every new resource.
 */
function standIn(marks: Marks, floor: Mark, { lock, lockMark }: VerifiedGrant): Mark {
  const whole = lockMark === undefined ? floor : markIn(marks, lockMark);
  return whole.isFloor || whole.token > floor.token ? floor : { ...whole, lock };
}

/**
 * Stores a mark if it's new, has changed, or needs refreshing so that it isn't pruned while in use.
 */
function store(
  marks: Marks,
  name: string,
  { mark, raised, atMs, pruning }: Use & { readonly mark: Mark; readonly raised: boolean },
): void {
  const stored = marks.get(MARK + name) as Entry | undefined;
  const isAging = stored?.isPrunable && (!pruning || atMs - (mark.atMs ?? 0) > pruning.intervalMs);
  if (stored && !raised && !isAging) return;
  marks.put(MARK + name, { ...mark, atMs, ...(pruning && { isPrunable: true }) });
}

export function markIn(table: TableReader, name: string): Mark {
  const mark = decodeMark(table.get(MARK + name));
  if (mark) return mark;
  const floor = table.get(FLOOR) as Token | undefined;
  return floor ? { token: floor, isFloor: true } : { token: NO_MARK };
}

/**
 * Once the marks reach this total size, an uncertified grant from another process can't add a new
 * one. Otherwise, a client could fill the disk and memory with made-up names.
 */
const NEW_NAMES_BYTES_MAX = 2 ** 28;

/**
 * Stores marks for any number of resources in a directory, which processes on the same machine can
 * share.
 */
export class FileMarks implements MarkStore {
  readonly #table: MarkTable;
  readonly #pruning: Pruning | undefined;

  constructor(table: MarkTable, { markRetention }: Pick<GuardOptions, 'markRetention'> = {}) {
    this.#pruning = Pruning.after(markRetention);
    this.#table = table;
  }

  /** Opens the directory, creating it if needed. Can throw `unsupported` or `storage-failed`. */
  static open(directory: string | URL, options?: Pick<GuardOptions, 'markRetention'>): FileMarks {
    if (!directory || (typeof directory !== 'string' && !(directory instanceof URL))) {
      throw invalidArgument(
        "`marks` must be a directory for the guard's high-water marks, such as '/var/lib/marks'.",
      );
    }
    return new FileMarks(MarkTable.openStandalone(directory), options);
  }

  get directory(): string {
    return this.#table.directory;
  }

  get directoryId(): string {
    return this.#table.directoryId;
  }

  async raise(grant: VerifiedGrant, access: Access, atMs: number): Promise<MarkVerdict> {
    // Most operations reuse the current token and don't change the mark, so they can skip the lock
    // and the sync.
    const verdict = await this.#table.read((table) =>
      this.#verdictWithoutChange(table, grant, { access, atMs }),
    );
    return (
      verdict ?? (await this.#table.update((table) => this.raiseIn(table, grant, { access, atMs })))
    );
  }

  /** Returns what `raise` would return now, or undefined if it would change a mark. */
  #verdictWithoutChange(
    table: TableReader,
    grant: VerifiedGrant,
    use: Use,
  ): MarkVerdict | undefined {
    let isChanged = false;
    const marks: Marks = {
      get: (key) => table.get(key),
      put: () => {
        isChanged = true;
      },
    };
    const verdict = raiseMarks(marks, grant, { ...use, pruning: this.#pruning });
    return isChanged ? undefined : verdict;
  }

  /** Like `raise`, but inside a transaction that can include other changes. */
  raiseIn(table: TableAccess, grant: VerifiedGrant, use: Use): MarkVerdict {
    // Prune even when the store is full, or it would never recover.
    const isFull = this.#table.sizeBytes >= NEW_NAMES_BYTES_MAX;
    if (isFull && this.#sweep(table, grant, use.atMs) === 0) this.#ensureKnown(table, grant);
    const verdict = raiseMarks(table, grant, { ...use, pruning: this.#pruning });
    if (verdict.accepted) this.#sweep(table, grant, use.atMs);
    return verdict;
  }

  /** Prunes unused marks, raises the floor to cover them, and returns how many were pruned. */
  #sweep(table: TableAccess, { certifiedBy, token }: VerifiedGrant, atMs: number): number {
    const sweep = this.#pruning?.dueSweep(atMs);
    if (!sweep) return 0;
    // A certified token can be ahead of the clock, but we know that it isn't forged.
    const tokenMax = Math.max(sweep.tokenMax, certifiedBy ? token : NO_MARK);
    let count = 0;
    for (const key of this.#table.keys()) {
      const mark = key.startsWith(MARK) ? (table.get(key) as Entry | undefined) : undefined;
      if (!mark?.isPrunable || (mark.atMs ?? 0) >= sweep.beforeMs || highestToken(mark) > tokenMax)
        continue;
      table.put(FLOOR, Math.max(highestToken(mark), (table.get(FLOOR) as Token) ?? NO_MARK));
      table.remove(key);
      if (++count === SWEPT_MARKS_MAX) return count;
    }
    this.#pruning?.finishSweep(atMs);
    return count;
  }

  /** Throws `resource-exhausted` if an untrusted grant would add a new mark. */
  #ensureKnown(table: TableAccess, grant: VerifiedGrant): void {
    const { resource, ensureHeld } = grant;
    if (ensureHeld || table.get(MARK + resource) !== undefined) return;
    const text = `The high-water marks in ${this.directory} are too large to add ${JSON.stringify(resource)}, because a client could be making up names. Restrict who can reach this guard, or start a new marks directory with \`markRetention\`.`;
    rejectGrant(grant, new HoldfastError('resource-exhausted', text));
  }

  async mark(resource: string): Promise<Mark> {
    return await this.#table.read((table) => markIn(table, resource));
  }

  async close(): Promise<void> {
    await this.#table.close();
  }
}

export type StoredMark = readonly [key: string, mark: Mark];

/** Returns the table entry for a mark. */
export function storedMark(resource: string, mark: Mark): StoredMark {
  return [MARK + resource, mark];
}

/**
 * Restores the mark after a write is rolled back, keeping any reader that has advanced it since.
 */
export function restoreMark(table: TableAccess, [key, unused]: StoredMark): void {
  const present = decodeMark(table.get(key)) ?? { token: NO_MARK };
  table.put(key, undoneMark(unused, present));
}
