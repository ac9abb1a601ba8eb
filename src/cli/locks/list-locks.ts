/** Reads and prints the locks of an authority, for `holdfast ls` and `holdfast who`. */
import { utf8 } from '../../base/bytes.ts';
import { recordedToken } from '../../engine/etcd/claim.ts';
import { type Claim, Claims, claimantName, type Line } from '../../engine/etcd/find-lines.ts';
import type { Kv } from '../../kv/contract.ts';
import { keyAfter, prefixRange } from '../../kv/model/range.ts';
import type { Header, RangeResult } from '../../kv/model/transaction.ts';
import type { Token } from '../../model/token.ts';

const PAGE = 1_000;
/** Keys that begin with a zero byte belong to the store itself. */
const USER_KEYS = { key: Uint8Array.of(1), end: Uint8Array.of(0) };

export interface ListedClaim extends Claim {
  readonly token: Token;
}

export interface ListedLine extends Line {
  readonly holders: readonly ListedClaim[];
  readonly waiters: readonly ListedClaim[];
}

/** All locks, elections, semaphores and groups whose names begin with `prefix`, sorted by name. */
export async function readLocks(engine: Kv, prefix: string): Promise<ListedLine[]> {
  const lines = await readRanges(engine, [prefix, ...reservedPrefixes(prefix)]);
  return lines.filter(({ name }) => name.startsWith(prefix));
}

/** Like `readLocks`, but for exactly this name. Several kinds of lock may share one name. */
export async function readLocksNamed(engine: Kv, name: string): Promise<ListedLine[]> {
  const prefixes = [`${name}/`, `${name}.holdfast/`, ...reservedPrefixes(name)];
  return (await readRanges(engine, prefixes)).filter((line) => line.name === name);
}

/**
 * The key prefixes that may hold groups and election candidates. `shop/a` may be the name `a` in the namespace `shop/`.
 */
function reservedPrefixes(name: string): string[] {
  if (name === '') return [];
  const namespaces = [...name.matchAll(/^|\//g)].map(({ index, 0: end }) =>
    name.slice(0, index + end.length),
  );
  return namespaces.flatMap((ns) => [`${ns}.holdfast/candidate/`, `${ns}.holdfast/group/`]);
}

async function readRanges(engine: Kv, prefixes: readonly string[]): Promise<ListedLine[]> {
  const claims = new Claims();
  let header: Header;
  for (const prefix of prefixes) {
    const { key: first, end } = prefix === '' ? USER_KEYS : prefixRange(utf8(prefix));
    for (let key: Uint8Array | undefined = first; key; ) {
      const page: RangeResult = await engine.range({ key, end, limit: PAGE });
      const { kvs, more } = page;
      header = page.header;
      for (const kv of kvs) if (Claims.isRelevant(kv)) claims.put(kv);
      const last = kvs.at(-1);
      key = more && last ? keyAfter(last.key) : undefined;
    }
  }
  const list = (claim: Claim): ListedClaim => ({
    ...claim,
    token: recordedToken(claim.record, claim.createRevision, header),
  });
  return claims
    .lines()
    .map((line) => ({ ...line, holders: line.holders.map(list), waiters: line.waiters.map(list) }))
    .sort((a, b) => (a.name < b.name ? -1 : 1));
}

export interface ClaimJson {
  readonly holder: string;
  readonly token: Token;
  readonly sinceMs: number | undefined;
}

/** The form for `--json`. */
export function toJson({ name, kind, holders, waiters }: ListedLine): object {
  const format = (claim: ListedClaim): object =>
    kind === 'election' ? { ...claimJson(claim), value: claim.value } : claimJson(claim);
  return { name, kind, holders: holders.map(format), waiters: waiters.map(format) };
}

export function claimJson(claim: ListedClaim): ClaimJson {
  const { heldSinceMs, sinceMs } = claim.record;
  return { holder: claimantName(claim), token: claim.token, sinceMs: heldSinceMs ?? sinceMs };
}

/** Aligns columns, with two spaces between them. */
export function table(rows: readonly (readonly string[])[]): string {
  const widths =
    rows[0]?.map((_, column) => Math.max(...rows.map((row) => row[column]!.length))) ?? [];
  const line = (row: readonly string[]): string =>
    row
      .map((cell, column) => cell.padEnd(widths[column]!))
      .join('  ')
      .trimEnd();
  return rows.map(line).join('\n');
}
