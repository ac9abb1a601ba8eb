/**
 * Stores marks for resources that cannot keep them: HTTP services, devices and caches. Such a guard raises the mark
 * durably *before* the effect begins, so the mark is never behind the effects.
 */
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { NO_MARK } from '../fence.ts';
import type { VerifiedGrant } from '../grants/verified-grant.ts';
import {
  type Access,
  compareWithMark,
  decodeMark,
  ensureComparable,
  type Mark,
  type MarkVerdict,
  undoneMark,
} from './mark.ts';
import { MarkTable, type TableAccess, type TableReader } from './mark-table.ts';

export interface MarkStore {
  /** Where the marks are stored. */
  readonly directory?: string;
  /** Two stores with the same id have the same marks. One directory may have several paths. */
  readonly directoryId?: string;
  /** Compares and raises in one durable step. Errors: `storage-failed`, `corrupt`, `closed`. */
  raise(grant: VerifiedGrant, access: Access, atMs: number): Promise<MarkVerdict>;
  mark(resource: string): Promise<Mark>;
  close(): Promise<void>;
}

/** Errors: `invalid-argument`. */
export function checkMarkStore(marks: MarkStore): void {
  if (typeof marks?.raise === 'function') return;
  const text = `marks: expected a store such as FileMarks.open('./marks'), got ${JSON.stringify(marks)}`;
  throw invalidArgument(text);
}

/** Access to the stored marks while one is raised. */
interface Marks {
  get(resource: string): Mark | undefined;
  put(resource: string, mark: Mark): void;
}

/** Raises all marks that belong to a grant, or none. Errors: `grant-lost`, `wrong-lock`. */
function raiseMarks(marks: Marks, grant: VerifiedGrant, access: Access, atMs: number): MarkVerdict {
  const verdict = compareWithMark(marks.get(grant.resource), grant, access, atMs);
  const { permitOf, lock, lockMark } = grant;
  if (verdict.admitted && lockMark !== undefined) {
    // The rule `single-use` applies to one resource, not to the whole lock. `lock` is left out,
    // because the name of this mark contains it.
    const ofLock = { ...grant, lock: undefined };
    const lockAccess = access === 'read' ? 'read' : 'reusable';
    const whole = compareWithMark(marks.get(lockMark), ofLock, lockAccess, atMs);
    if (!whole.admitted) return whole;
    if (whole.raised) marks.put(lockMark, whole.mark);
  }
  if (!verdict.raised) return verdict;
  if (permitOf !== undefined) {
    // Each permit has a mark of its own, so the declared lock is stored in the mark of the resource.
    const shared = marks.get(permitOf) ?? { token: NO_MARK };
    ensureComparable({ lock: shared.lock }, grant);
    if (shared.lock === undefined) marks.put(permitOf, { ...shared, lock });
  }
  marks.put(grant.resource, verdict.mark);
  return verdict;
}

/** Returns what `raise` would return now, or undefined if it would change a mark. Errors: `grant-lost`, `wrong-lock`. */
function verdictWithoutChange(
  table: TableReader,
  grant: VerifiedGrant,
  access: Access,
  atMs: number,
): MarkVerdict | undefined {
  let isChanged = false;
  const marks: Marks = {
    get: (resource) => markIn(table, resource),
    put: () => {
      isChanged = true;
    },
  };
  const verdict = raiseMarks(marks, grant, access, atMs);
  return isChanged ? undefined : verdict;
}

/**
 * Once all marks together reach this size, an unsealed grant from another process cannot add a mark. Marks are never
 * deleted, so a client could fill the disk and the memory with invented names.
 */
const NEW_NAMES_BYTES_MAX = 2 ** 28;

/** Keeps the marks of any number of resources in a directory, which processes of one machine may share. */
export class FileMarks implements MarkStore {
  readonly #table: MarkTable;

  constructor(table: MarkTable) {
    this.#table = table;
  }

  /** Creates the directory if it is missing. Errors: `resource-unsuitable`, `storage-failed`. */
  static open(directory: string | URL): FileMarks {
    return new FileMarks(MarkTable.openStandalone(directory));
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
      verdictWithoutChange(table, grant, access, atMs),
    );
    if (verdict) return verdict;
    return await this.#table.update((table) => {
      if (this.#table.sizeBytes >= NEW_NAMES_BYTES_MAX) this.#ensureKnown(table, grant);
      return raiseInTransaction(table, grant, access, atMs);
    });
  }

  /** Errors: `resource-exhausted`. */
  #ensureKnown(table: TableAccess, { resource, isSealed, ensureHeld }: VerifiedGrant): void {
    if (isSealed || ensureHeld || table.get(markKey(resource)) !== undefined) return;
    const text = `the marks in ${this.directory} are too large for new names such as ${JSON.stringify(resource)}, which a client may have invented: use sealed tokens (docs/guards/seals.md)`;
    throw new HoldfastError('resource-exhausted', text);
  }

  async mark(resource: string): Promise<Mark> {
    return (await this.#table.read((table) => markIn(table, resource))) ?? { token: NO_MARK };
  }

  async close(): Promise<void> {
    await this.#table.close();
  }
}

/** Compares and raises within a transaction, which may contain other changes. */
export function raiseInTransaction(
  table: TableAccess,
  grant: VerifiedGrant,
  access: Access,
  atMs: number,
): MarkVerdict {
  const marks: Marks = {
    get: (resource) => markIn(table, resource),
    put: (resource, mark) => table.put(...storedMark(resource, mark)),
  };
  return raiseMarks(marks, grant, access, atMs);
}

/** The key of the one mark that earlier versions kept for a directory. It is the lower limit of all marks. */
const FLOOR = 'mark';

function markIn(table: TableReader, resource: string): Mark | undefined {
  return decodeMark(table.get(markKey(resource)) ?? table.get(FLOOR));
}

function markKey(resource: string): string {
  return `mark/${resource}`;
}

/** The marks of all resources in a table that a guard has made. */
export async function readMarks(table: MarkTable): Promise<Mark[]> {
  const entries = await table.entries();
  return entries
    .filter(([key]) => key === FLOOR || key.startsWith(markKey('')))
    .flatMap(([, stored]) => decodeMark(stored) ?? []);
}

export type StoredMark = readonly [key: string, mark: Mark];

/** A mark as it is stored in a table. */
export function storedMark(resource: string, mark: Mark): StoredMark {
  return [markKey(resource), mark];
}

/** Stores the mark from before a write that was undone. Keeps the readers that have raised the mark since. */
export function restoreMark(table: TableAccess, [key, unused]: StoredMark): void {
  const present = decodeMark(table.get(key)) ?? { token: NO_MARK };
  table.put(key, undoneMark(unused, present));
}

/** For tests, and for effects that end with the process. Invented names can fill the memory. */
export class MemoryMarks implements MarkStore {
  readonly #marks = new Map<string, Mark>();

  async raise(grant: VerifiedGrant, access: Access, atMs: number): Promise<MarkVerdict> {
    const marks: Marks = {
      get: (resource) => this.#marks.get(resource),
      put: (resource, mark) => void this.#marks.set(resource, mark),
    };
    return raiseMarks(marks, grant, access, atMs);
  }

  async mark(resource: string): Promise<Mark> {
    return this.#marks.get(resource) ?? { token: NO_MARK };
  }

  /** Keeps the marks, so that a late call does not admit an old token. */
  async close(): Promise<void> {}
}
