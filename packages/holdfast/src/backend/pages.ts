/** Pagination for prefix queries. */
import type { Page, PrefixQuery, Queue, StoredRecord } from './contract.ts';

/**
 * Yields every non-empty page of results under a prefix. Pages are read separately, so they don't
 * form a consistent snapshot.
 * @beta
 */
export async function* readPages<T extends Queue | StoredRecord>(
  read: (query: PrefixQuery) => Promise<Page<T>>,
  prefix: string,
  limit = 1_000,
): AsyncGenerator<readonly T[]> {
  for (let after: string | undefined; ;) {
    const { items, hasMore } = await read({ prefix, after, limit });
    const last: Queue | StoredRecord | undefined = items.at(-1);
    if (!last) return;
    yield items;
    if (!hasMore) return;
    after = 'key' in last ? last.key : last.name;
  }
}
