/** Finds the jobs of an ordering key. Each of these conditions selects an index, so a long queue doesn't slow it down. */
import type { JobRow } from '../store/schema.ts';
import type { UnionPart, Where } from '../store/statements.ts';

type Place = Pick<JobRow, 'ticket' | 'position'>;

/** Each key is one branch of a union, and databases limit how many of those a statement can have. */
export const KEYS_PER_READ = 100;

/** The first jobs of a key that are in this state, in the order they were enqueued. */
export function firstInLine(
  ordering_hash: string,
  state: JobRow['state'],
  limit: number,
): UnionPart<JobRow> {
  const where = { ordering_hash, state, ticket: { atLeast: 0 } };
  return { where, orderBy: ['ticket', 'position'], limit };
}

/** Matches the holders of these ordering keys, including finished jobs not yet cleaned up. */
export function whereHolder(ordering_hash: string | readonly string[]): Where<JobRow> {
  return { has_key: true, ordering_hash };
}

export function comparePlaces(a: Place, b: Place): number {
  return a.ticket! - b.ticket! || a.position! - b.position!;
}
