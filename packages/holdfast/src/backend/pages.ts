/** Reads all pages of a query. Together they are not one snapshot. */
import type { Page, PrefixQuery, Queue, StoredRecord } from './contract.ts';

/** Yields no empty page. @beta */
export async function* readPages<T extends Queue | StoredRecord>(
  read: (query: PrefixQuery) => Promise<Page<T>>,
  prefix: string,
  limit = 1_000,
): AsyncGenerator<readonly T[]> {
  for (let after: string | undefined; ; ) {
    const { items, hasMore } = await read({ prefix, after, limit });
    const last: Queue | StoredRecord | undefined = items.at(-1);
    if (!last) return;
    yield items;
    if (!hasMore) return;
    after = 'key' in last ? last.key : last.name;
  }
}
