/**
 * Stores marks for resources that cannot keep them: HTTP services, devices and caches. Such a guard raises the mark
 * durably *before* the effect begins, so the mark is never behind the effects.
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
  /** Two stores with the same id have the same marks. One directory may have several paths. */
  readonly directoryId?: string;
  /** Compares and raises in one durable step. Errors: `storage-failed`, `corrupt`, `closed`. */
  raise(grant: VerifiedGrant, access: Access, atMs: number): Promise<MarkVerdict>;
  /** Returns the floor (`isFloor`) if the mark may have been forgotten. */
  mark(resource: string): Promise<Mark>;
  close(): Promise<void>;
}

/** The key of the first admitted backend ID. */
const BACKEND_ID = 'backend-id';
/** The key of the witnesses of the first certified grant. From then on, the marks admit no other grants. */
const WITNESSES = 'witnesses';
/** The key of the highest token of all forgotten marks. */
const FLOOR = 'floor';
const MARK = 'mark/';
/** Limits the size of one transaction. */
const SWEPT_MARKS_MAX = 1_000;

type Marks = Pick<TableAccess, 'get' | 'put'>;

/** A mark may be forgotten only if a guard with `markRetention` has stored it. */
type Entry = Mark & { readonly isPrunable?: true };

interface Use {
  readonly access: Access;
  readonly atMs: number;
  readonly pruning?: Pruning | undefined;
}

/** Raises all marks that belong to a grant, or none. Errors: `lock-lost`, `wrong-lock`, `invalid-proof`. */
export function raiseMarks(marks: Marks, grant: VerifiedGrant, use: Use): MarkVerdict {
  const { resource, permitOf, lock, lockMark, certifiedBy, useNumber } = grant;
  const { access, atMs } = use;
  const witnesses = marks.get(WITNESSES);
  if (witnesses && witnesses !== certifiedBy) {
    const text = `these marks admit only grants that ${witnesses} has certified: open all their guards with the same option \`witnesses\``;
    rejectGrant(grant, new HoldfastError('wrong-lock', text));
  }
  const backendId = marks.get(BACKEND_ID) as string | undefined;
  // Each permit has a mark of its own, so the declared lock is stored in the mark of the resource.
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
    // The rule `single-use` applies to one resource, not to the whole lock. `lock` is left out,
    // because the name of this mark contains it.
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
 * Every write of a resource has also raised the mark of its lock. So that mark can replace a higher floor, which
 * would keep a long-lived holder from all new resources.
 */
function standIn(marks: Marks, floor: Mark, { lock, lockMark }: VerifiedGrant): Mark {
  const whole = lockMark === undefined ? floor : markIn(marks, lockMark);
  return whole.isFloor || whole.token > floor.token ? floor : { ...whole, lock };
}

/** Stores a mark that is new or has changed, or that would be forgotten although it is in use. */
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
 * Once all marks together reach this size, an unsigned grant from another process cannot add a mark. Otherwise
 * a client could fill the disk and the memory with invented names.
 */
const NEW_NAMES_BYTES_MAX = 2 ** 28;

/** Keeps the marks of any number of resources in a directory, which processes of one machine may share. */
export class FileMarks implements MarkStore {
  readonly #table: MarkTable;
  readonly #pruning: Pruning | undefined;

  constructor(table: MarkTable, { markRetention }: Pick<GuardOptions, 'markRetention'> = {}) {
    this.#pruning = Pruning.after(markRetention);
    this.#table = table;
  }

  /** Creates the directory if it is missing. Errors: `unsupported`, `storage-failed`. */
  static open(directory: string | URL, options?: Pick<GuardOptions, 'markRetention'>): FileMarks {
    if (!directory || (typeof directory !== 'string' && !(directory instanceof URL))) {
      throw invalidArgument("marks: expected a directory, such as '/var/lib/marks'");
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
    // Most operations use the token of the mark and change nothing, so they need no lock and no sync.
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

  /** Compares and raises within a transaction, which may contain other changes. */
  raiseIn(table: TableAccess, grant: VerifiedGrant, use: Use): MarkVerdict {
    // A full store must still forget, or it would stay full.
    const isFull = this.#table.sizeBytes >= NEW_NAMES_BYTES_MAX;
    if (isFull && this.#sweep(table, grant, use.atMs) === 0) this.#ensureKnown(table, grant);
    const verdict = raiseMarks(table, grant, { ...use, pruning: this.#pruning });
    if (verdict.accepted) this.#sweep(table, grant, use.atMs);
    return verdict;
  }

  /** Folds unused marks into the floor, and returns their number. */
  #sweep(table: TableAccess, { certifiedBy, token }: VerifiedGrant, atMs: number): number {
    const sweep = this.#pruning?.dueSweep(atMs);
    if (!sweep) return 0;
    // Certified tokens may be ahead of the clock, but are not invented.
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

  /** Errors: `resource-exhausted`. */
  #ensureKnown(table: TableAccess, grant: VerifiedGrant): void {
    const { resource, isSignedToken, ensureHeld } = grant;
    if (isSignedToken || ensureHeld || table.get(MARK + resource) !== undefined) return;
    const text = `the marks in ${this.directory} are too large for new names such as ${JSON.stringify(resource)}, which a client may have invented: use signed tokens (docs/guides/signed-tokens.md), or new marks with markRetention`;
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

/** A mark as it is stored in a table. */
export function storedMark(resource: string, mark: Mark): StoredMark {
  return [MARK + resource, mark];
}

/** Stores the mark from before a write that was undone. Keeps the readers that have raised the mark since. */
export function restoreMark(table: TableAccess, [key, unused]: StoredMark): void {
  const present = decodeMark(table.get(key)) ?? { token: NO_MARK };
  table.put(key, undoneMark(unused, present));
}
