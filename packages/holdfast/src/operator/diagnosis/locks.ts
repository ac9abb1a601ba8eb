/**
 * Surveys the lock activity in a client's namespace, without opening a session or writing anything.
 */

import type { Page, PrefixQuery, Queue, StoredRecord } from '../../backend/contract.ts';
import { readPages } from '../../backend/pages.ts';
import { isFlatObject, parseObject } from '../../base/text.ts';
import type { ClientContext } from '../../client/context.ts';
import { withLimits } from '../../client/limits.ts';
import {
  failingLeaderKey,
  parseFailingLeaders,
} from '../../client/report/failing-leader-record.ts';
import { scheduleKey } from '../../client/schedule/record.ts';
import { errorMessage } from '../../model/errors.ts';
import { reservedKey } from '../../model/names.ts';
import { parseSchedules, withState } from '../lock-schedules.ts';
import { addUpSummaries } from './contention.ts';
import { findStuck, STUCK_QUEUES_MAX } from './deadlocks.ts';
import { type Finding, listFindings, type Observations } from './findings.ts';

const ITEMS_MAX = 20_000;

export type SurveyPart =
  'locks' | 'summaries' | 'schedules' | 'rejected writes' | 'failing leaders';

export interface Survey extends Observations {
  readonly findings: readonly Finding[];
  /**
   * What couldn't be checked. If there are gaps, an empty list of findings doesn't mean that
   * everything is healthy.
   */
  readonly gaps: readonly string[];
  /** The lists that have gaps. */
  readonly incomplete: readonly SurveyPart[];
  /**
   * Describes the held locks that the backend can't list. These aren't gaps, because nothing
   * failed, and a lock is always listed once another process is queued for it.
   */
  readonly unlisted: readonly string[];
}

/** Throws if the locks can't be read. Other failures are reported as gaps. */
export function survey(context: ClientContext, waitMs = 10_000): Promise<Survey> {
  const { backend, requests, reader, namespace, clock } = context;
  const gaps: string[] = [];
  const incomplete: SurveyPart[] = [];
  let unlisted: readonly string[] = [];
  // On etcd, each page of queues also reads all the keys that come after it, so we ask for
  // everything in one page.
  const pageLength = backend.properties.name === 'etcd' ? ITEMS_MAX + 1 : undefined;
  const readAll = async <T extends Queue | StoredRecord>(
    what: SurveyPart,
    prefix: string,
    read: (query: PrefixQuery) => Promise<Page<T>>,
  ): Promise<T[]> => {
    const items: T[] = [];
    for await (const page of readPages(read, prefix, pageLength)) {
      if (items.push(...page) <= ITEMS_MAX) continue;
      gaps.push(`only the first ${items.length} ${what} were read`);
      incomplete.push(what);
      break;
    }
    return items;
  };
  return withLimits(context, { waitTimeout: waitMs }, async (signal) => {
    const readRecords = <T>(
      what: SurveyPart,
      prefix: string,
      parse: (records: StoredRecord[]) => T[],
    ): Promise<T[]> =>
      readAll(what, prefix, (query) => reader.records(query, signal))
        .then(parse)
        .catch((error) => {
          gaps.push(`${what} couldn't be read: ${errorMessage(error)}`);
          incomplete.push(what);
          return [];
        });
    // Take the time before reading, so that a slow survey doesn't make locks look stuck.
    const atMs = clock.wall();
    const [queues, contention, records, rejections, failingLeaders] = await Promise.all([
      readAll('locks', namespace, async (query) => {
        // A long list can take seconds on a busy backend. If we retried halfway through, neither
        // attempt would finish in time.
        const page = await requests.retry((limit) => backend.queues(query, limit), signal, {
          responseMs: waitMs,
        });
        unlisted = page.unlisted ?? [];
        return page;
      }),
      readRecords('summaries', namespace + reservedKey('summary', ''), addUpSummaries),
      readRecords('schedules', scheduleKey(namespace, ''), (records) =>
        parseSchedules(records, namespace),
      ),
      readRecords('rejected writes', namespace + reservedKey('rejected', ''), parseRejections),
      readRecords('failing leaders', failingLeaderKey(namespace, ''), parseFailingLeaders),
    ]);
    if (findStuck(queues, atMs).length > STUCK_QUEUES_MAX)
      gaps.push(`only ${STUCK_QUEUES_MAX} locks were searched for deadlocks`);
    const locks = new Map(queues.map((queue) => [queue.name, queue]));
    const schedules = records.map((one) => withState(one, locks.get(namespace + one.name), atMs));
    const seen = { atMs, queues, contention, schedules, rejections, failingLeaders };
    return { ...seen, findings: listFindings(seen), gaps, incomplete, unlisted };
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
