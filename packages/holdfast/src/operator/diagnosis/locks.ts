/** Reads what is going on in the namespace of a client. It opens no session and writes nothing. */

import type { Page, PrefixQuery, Queue, StoredRecord } from '../../backend/contract.ts';
import { readPages } from '../../backend/pages.ts';
import { isFlatObject, parseObject } from '../../base/text.ts';
import type { ClientContext } from '../../client/context.ts';
import { withLimits } from '../../client/limits.ts';
import { scheduleKey } from '../../client/schedule/record.ts';
import { errorMessage } from '../../model/errors.ts';
import { reservedKey } from '../../model/names.ts';
import { parseSchedules, withState } from '../lock-schedules.ts';
import { addUpSummaries } from './contention.ts';
import { findStuck, STUCK_QUEUES_MAX } from './deadlocks.ts';
import { type Finding, listFindings, type Observations } from './findings.ts';

const ITEMS_MAX = 20_000;

export interface Survey extends Observations {
  readonly findings: readonly Finding[];
  /** What could not be looked at. Only without gaps does a lack of findings mean that all is well. */
  readonly gaps: readonly string[];
}

/** Errors: those of reading the locks. */
export function survey(context: ClientContext, waitMs = 10_000): Promise<Survey> {
  const { backend, requests, reader, namespace, clock } = context;
  const gaps: string[] = [];
  // For each page of queues, etcd reads all keys that follow it.
  const pageLength = backend.properties.name === 'etcd' ? ITEMS_MAX + 1 : undefined;
  const readAll = async <T extends Queue | StoredRecord>(
    what: string,
    prefix: string,
    read: (query: PrefixQuery) => Promise<Page<T>>,
  ): Promise<T[]> => {
    const items: T[] = [];
    for await (const page of readPages(read, prefix, pageLength)) {
      if (items.push(...page) <= ITEMS_MAX) continue;
      gaps.push(`only the first ${items.length} ${what} were read`);
      break;
    }
    return items;
  };
  return withLimits(context, { waitTimeout: waitMs }, async (signal) => {
    const readRecords = <T>(
      what: string,
      prefix: string,
      parse: (records: StoredRecord[]) => T[],
    ): Promise<T[]> =>
      readAll(what, prefix, (query) => reader.records(query, signal))
        .then(parse)
        .catch((error) => {
          gaps.push(`${what} cannot be read: ${errorMessage(error)}`);
          return [];
        });
    // Before the reads, so that a slow survey makes no lock seem stuck.
    const atMs = clock.wall();
    const [queues, contention, records, rejections] = await Promise.all([
      readAll('locks', namespace, (query) =>
        // A long list takes seconds on a busy backend. If it began again halfway, neither attempt would end in time.
        requests.retry((limit) => backend.queues(query, limit), signal, { responseMs: waitMs }),
      ),
      readRecords('summaries', namespace + reservedKey('summary', ''), addUpSummaries),
      readRecords('schedules', scheduleKey(namespace, ''), (records) =>
        parseSchedules(records, namespace),
      ),
      readRecords('rejected writes', namespace + reservedKey('rejected', ''), parseRejections),
    ]);
    if (findStuck(queues, atMs).length > STUCK_QUEUES_MAX)
      gaps.push(`only ${STUCK_QUEUES_MAX} locks were searched for deadlocks`);
    const locks = new Map(queues.map((queue) => [queue.name, queue]));
    const schedules = records.map((one) => withState(one, locks.get(namespace + one.name), atMs));
    const seen = { atMs, queues, contention, schedules, rejections };
    return { ...seen, findings: listFindings(seen), gaps };
  });
}

function parseRejections(records: readonly StoredRecord[]): Observations['rejections'][number][] {
  return records
    .map(
      ({ key, value }) =>
        ({
          ...parseObject(value),
          token: Number(key.split('/').at(-2)),
        }) as Observations['rejections'][number],
    )
    .filter(isFlatObject)
    .filter(
      ({ resource, guard, holder = '', newerHolder = '', token, mark = 0, times, lastMs }) =>
        [resource, guard, holder, newerHolder].every((one) => typeof one === 'string') &&
        [token, mark, times, lastMs].every(Number.isFinite),
    )
    .sort((a, b) => b.lastMs - a.lastMs);
}
