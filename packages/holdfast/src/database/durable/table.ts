/**
 * Keeps one row for each id among the texts of a database. Two indexes, whose texts are the names of the rows, let
 * listing and expiry skip all other rows:
 *
 *     item<hash>                     the row, as JSON
 *     open<kind><hash>               while the row is open
 *     open<kind>x<hash>              instead, for a failed job, so that those cannot push the others out of a list
 *     until<kind><countdown><hash>   while it is due to expire; the latest expiry comes first
 */
import { createHash } from 'node:crypto';
import { REPORTS_MAX } from '../../model/work.ts';
import type { Texts } from '../dialect.ts';

const KINDS = ['once', 'job', 'effect'] as const;
const HASH_LENGTH = 32;
/** Limits how long a sweep keeps rows locked. */
const SWEEP_ROWS = 50;
/** No name of the application begins like this. */
export const TEST_PREFIX = '.holdfast/test//';

export interface Row {
  readonly kind: (typeof KINDS)[number];
  /** The id, after the prefix of its client. */
  readonly name: string;
  readonly state: string;
  readonly updatedAtMs: number;
  /** The `rememberFor` of the guard that has made the row. */
  readonly keepMs: number;
  readonly isOpen?: boolean;
  readonly expiresAtMs?: number | undefined;
  /** The name of a job. This row stays until that job is done. */
  readonly job?: string | undefined;
  readonly result?: string;
  /** The random id of an operator's last change, which is not applied again if its confirmation was lost. */
  readonly decision?: string;
}

export function hashName(name: string): string {
  return createHash('sha256').update(name).digest('hex').slice(0, HASH_LENGTH);
}

export function rowKey(name: string): string {
  return `item${hashName(name)}`;
}

export function parseRow<R extends Row>(text: string | null | undefined): R | undefined {
  return text ? JSON.parse(text) : undefined;
}

/** Replaces a locked row, and its entries in the indexes. */
export async function saveRow<R extends Row>(
  texts: Texts,
  before: R | undefined,
  next: R,
): Promise<R> {
  // The open rows of a test expire too, because no process will finish them.
  const isKept = next.isOpen && !next.name.startsWith(TEST_PREFIX);
  const row = { ...next, expiresAtMs: isKept ? undefined : next.updatedAtMs + next.keepMs };
  await texts.save(rowKey(row.name), JSON.stringify(row));
  const [had, has] = [before ? indexKeys(before) : [], indexKeys(row)];
  for (const key of had) if (!has.includes(key)) await texts.delete(key);
  for (const key of has) if (!had.includes(key)) await texts.swap(key, row.name);
  return row;
}

export interface RowQuery {
  readonly kind: Row['kind'];
  readonly prefix?: string;
  /** Whether the newest finished rows follow the open ones. */
  readonly hasFinished?: boolean;
}

export async function listRows<R extends Row>(
  texts: Texts,
  { kind, prefix = '', hasFinished }: RowQuery,
): Promise<R[]> {
  const names = new Set<string>();
  const addPage = async (index: string, after = index): Promise<string | undefined> => {
    const page = (await texts.list(after, REPORTS_MAX)).filter(([key]) => key.startsWith(index));
    for (const [, name] of page) {
      const isOwn = name.startsWith(prefix) && !name.startsWith(TEST_PREFIX, prefix.length);
      if (isOwn && names.size < REPORTS_MAX) names.add(name);
    }
    return page[REPORTS_MAX - 1]?.[0];
  };
  let after = await addPage(`open${kind}`);
  while (after && names.size < REPORTS_MAX) after = await addPage(`open${kind}`, after);
  if (hasFinished) await addPage(`until${kind}`);
  const rows: (R | undefined)[] = [];
  for (const name of names) rows.push(parseRow<R>(await texts.read(rowKey(name))));
  return rows.filter((row) => row !== undefined);
}

/** Removes some expired rows, and returns whether more may be left. */
export async function sweepRows(texts: Texts, nowMs: number): Promise<boolean> {
  for (const kind of KINDS) {
    const page = await texts.list(expiryKey(kind, nowMs), SWEEP_ROWS);
    const due = page.filter(([key]) => key.startsWith(`until${kind}`));
    for (const [key, name] of due) {
      const row = parseRow(await texts.lock(rowKey(name)));
      await texts.delete(key);
      if (row && !indexKeys(row).includes(key)) continue;
      if (row && (await isNeeded(texts, row))) {
        await saveRow(texts, undefined, { ...row, updatedAtMs: nowMs + 1 });
        continue;
      }
      await texts.delete(rowKey(name));
      if (row?.isOpen) await texts.delete(indexKeys(row)[0]!);
    }
    if (due.length === SWEEP_ROWS) return true;
  }
  return false;
}

async function isNeeded(texts: Texts, { job }: Row): Promise<boolean> {
  return job !== undefined && (parseRow(await texts.read(rowKey(job)))?.state ?? 'done') !== 'done';
}

function indexKeys({ kind, name, state, isOpen, expiresAtMs }: Row): string[] {
  const keys = isOpen ? [`open${kind}${state === 'failed' ? 'x' : ''}`] : [];
  if (expiresAtMs !== undefined) keys.push(expiryKey(kind, expiresAtMs));
  return keys.map((key) => key + hashName(name));
}

function expiryKey(kind: string, atMs: number): string {
  const countdown = Math.max(0, Number.MAX_SAFE_INTEGER - Math.ceil(atMs));
  return `until${kind}${String(countdown).padStart(16, '0')}`;
}
