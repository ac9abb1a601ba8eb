/**
 * The main index sorts jobs by state, namespace, type, and due time. To read jobs of all types by time without scanning it, we
 * find the groups of jobs that share a state and a type, and read one end of each group.
 */
import type { Limits } from '../../host.ts';
import type { JobRow } from '../../store/schema.ts';
import { type UnionPart, union } from '../../store/statements.ts';
import { inBatches, type Tables } from '../../store/tables.ts';
import { compareBytes } from '../pages.ts';

export type Group = Pick<JobRow, 'state' | 'namespace' | 'name'>;
type Column = keyof JobRow;

/** Databases limit how many branches a union can have. */
const PARTS_PER_READ = 100;
/** Reading a few more index entries per step finds several small groups at once. */
const ROWS_PER_STEP = 50;
/** How many rows `readNewest` reads from the groups that are too large to read completely. */
const NEWEST_ROWS_MAX = 10_000;
const FIRST_READ_ROWS = 100;

/** Skips through the index from one job type to the next, so the cost doesn't depend on the number of jobs. */
export async function findGroups(
  tables: Tables,
  states: readonly JobRow['state'][],
  limits: Limits,
): Promise<Group[]> {
  const { namespace } = tables;
  const groups: Group[] = [];
  for (let open = states; open.length > 0; ) {
    const parts = open.map((state): UnionPart<JobRow> => {
      const last = groups.findLast((group) => group.state === state);
      const after = last && [last.name];
      return { where: { state, namespace }, orderBy: ['name'], after, limit: ROWS_PER_STEP };
    });
    const rows = await readParts(tables, { columns: ['state', 'name'], parts }, limits);
    open = open.filter((state) => {
      const names = rows.filter((row) => row.state === state).map(({ name }) => name);
      for (const name of [...new Set(names)].sort(compareBytes))
        groups.push({ state, namespace, name });
      return names.length === ROWS_PER_STEP;
    });
  }
  return groups;
}

export function listTypes(groups: readonly Group[]): string[] {
  return [...new Set(groups.map(({ name }) => name))].sort();
}

export async function readParts<C extends Column>(
  tables: Tables,
  { columns, parts }: { columns: readonly C[]; parts: readonly UnionPart<JobRow>[] },
  limits: Limits,
): Promise<Pick<JobRow, C>[]> {
  if (parts.length === 0) return [];
  const unions = [...inBatches(parts, PARTS_PER_READ)].map((some) => union('jobs', columns, some));
  return (await tables.run(unions, limits)).flat();
}

/** The jobs of one group that were due most recently, in no particular order. */
export interface Sample<Row> {
  readonly rows: readonly Row[];
  /** Whether the group may have older jobs too. */
  readonly isPartial: boolean;
}

/**
 * Small groups are read completely. The large ones share a fixed number of rows in proportion to how busy they are, so that their
 * samples reach back about equally far.
 */
export async function readNewest<C extends Column>(
  tables: Tables,
  { groups, columns }: { groups: readonly Group[]; columns: readonly C[] },
  limits: Limits,
): Promise<Sample<Pick<JobRow, C | 'state' | 'name' | 'due_at'>>[]> {
  const read = async (wanted: readonly { group: Group; limit: number }[]) => {
    const parts = wanted.map(
      ({ group, limit }): UnionPart<JobRow> => ({
        where: group,
        orderBy: ['due_at'],
        isDescending: true,
        limit,
      }),
    );
    const selection = { columns: ['state', 'name', 'due_at', ...columns] as const, parts };
    const all = await readParts(tables, selection, limits);
    return wanted.map(({ group, limit }) => {
      const rows = all.filter(({ state, name }) => state === group.state && name === group.name);
      return { group, rows, isPartial: rows.length === limit };
    });
  };
  const first = await read(groups.map((group) => ({ group, limit: FIRST_READ_ROWS })));
  const large = first.filter(({ isPartial }) => isPartial);
  const total = large.reduce((sum, { rows }) => sum + findRate(rows), 0);
  const shares = large.map(({ group, rows }) => ({
    group,
    limit: FIRST_READ_ROWS + Math.floor((NEWEST_ROWS_MAX * findRate(rows)) / total),
  }));
  return [...first.filter(({ isPartial }) => !isPartial), ...(await read(shares))];
}

/** Jobs per millisecond. Jobs that were enqueued together count as spread over a second. */
function findRate(rows: readonly Pick<JobRow, 'due_at'>[]): number {
  const times = rows.map(({ due_at }) => due_at);
  return rows.length / Math.max(1_000, Math.max(...times) - Math.min(...times));
}
