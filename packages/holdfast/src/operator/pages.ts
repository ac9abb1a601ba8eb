/** Reads a paged list of jobs or effects, one page at a time. */
import type { PageOptions, ReportPage } from '../model/jobs.ts';

/** Most searches stop at one of the first rows, so the first page is short. */
const PAGE_LENGTH = { first: 50, later: 1_000 };

type ReadPage<T> = (page: PageOptions) => Promise<ReportPage<T>>;

export async function* readAll<T>(read: ReadPage<T>): AsyncGenerator<T> {
  for await (const page of readPages(read)) yield* page;
}

export async function* readPages<T>(read: ReadPage<T>): AsyncGenerator<readonly T[]> {
  let after: string | undefined;
  do {
    const page = await read({ after, limit: after ? PAGE_LENGTH.later : PAGE_LENGTH.first });
    yield page.items;
    after = page.next;
  } while (after !== undefined);
}
