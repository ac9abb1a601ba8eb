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
/** About how many rows `readNewest` reads, unless there are so many groups that their first reads exceed it. */
const NEWEST_ROWS_MAX = 5_000;
const FIRST_READ_ROWS = 100;

/** Skips through the index from one job type to the next, so the cost doesn't depend on the number of jobs. */
export async function findGroups(
  tables: Tables,
  states: readonly JobRow['state'][],
  limits: Limits,
): Promise<Group[]> {
  const { namespace } = tables;
  const groups: Group[] = [];
  for (let open = states; open.length > 0;) {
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

/** The jobs of one group that were due most recently, newest first. */
export interface Sample<Row> {
  readonly rows: readonly Row[];
  /** Whether the group may have older jobs too. */
  readonly isPartial: boolean;
}

type SampledRow<C extends Column> = Pick<JobRow, C | 'state' | 'name' | 'due_at' | 'id'>;

/**
 * Reads the newest jobs of every group. Then it keeps doubling the samples that cover the shortest
 * time span, until it has read enough rows. That way all samples reach back about equally far,
 * however busy each group is.
 */
export async function readNewest<C extends Column>(
  tables: Tables,
  { groups, columns }: { groups: readonly Group[]; columns: readonly C[] },
  limits: Limits,
): Promise<Sample<SampledRow<C>>[]> {
  const samples = groups.map((group) => ({ group, rows: [] as SampledRow<C>[], isPartial: true }));
  let room = NEWEST_ROWS_MAX;
  for (
    let next = samples;
    next.length > 0 && room > 0;
    next = findShortest(samples, tables.now())
  ) {
    const share = Math.floor(room / next.length);
    const parts = next.map(({ group, rows }) => ({
      where: group,
      orderBy: ['due_at', 'id'] as const,
      isDescending: true,
      after: rows.length > 0 ? [rows.at(-1)!.due_at, rows.at(-1)!.id] : undefined,
      limit: Math.max(FIRST_READ_ROWS, Math.min(rows.length, share)),
    }));
    const selection = { columns: ['state', 'name', 'due_at', 'id', ...columns] as const, parts };
    const found = await readParts(tables, selection, limits);
    found.sort((a, b) => b.due_at - a.due_at || compareBytes(b.id, a.id));
    room -= found.length;
    for (const [at, sample] of next.entries()) {
      const { state, name } = sample.group;
      const rows = found.filter((row) => row.state === state && row.name === name);
      sample.rows.push(...rows);
      sample.isPartial = rows.length === parts[at]!.limit;
    }
  }
  return samples;
}

/**
 * Of the samples that may have more jobs to read, returns the one that covers the shortest time
 * span, and any others that cover at most twice that span.
 */
function findShortest<S extends Sample<Pick<JobRow, 'due_at'>>>(
  samples: readonly S[],
  nowMs: number,
): S[] {
  const partial = samples.filter(({ isPartial }) => isPartial);
  // Use the absolute difference, because delayed jobs are due in the future.
  const reachOf = ({ rows }: S) => Math.abs(nowMs - rows.at(-1)!.due_at);
  const shortestMs = Math.min(...partial.map(reachOf));
  return partial.filter((sample) => reachOf(sample) <= 2 * shortestMs);
}
