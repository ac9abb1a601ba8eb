/**
 * Finds jobs by ID or ordering key. Both are indexed as a hash that includes the job type, so an exact search tries every type. No
 * index can find part of an ID, so that search only covers recent jobs.
 */
import type { JobMatches } from '../../../model/job-browser.ts';
import type { DatabaseWaitOptions, JobReport } from '../../../model/jobs.ts';
import { checkText } from '../../../model/names.ts';
import type { Limits } from '../../host.ts';
import { parseLimits } from '../../limits.ts';
import { hashOrderingKey, KEY_LENGTH_MAX } from '../../ordering/options.ts';
import { toKey } from '../../store/schema.ts';
import type { Tables } from '../../store/tables.ts';
import { listJobs } from '../jobs.ts';
import { ALL_STATES, REPORT_COLUMNS, reportJob } from '../reports.ts';
import { findGroups, type Group, listTypes, readNewest, readParts } from './groups.ts';
import { addKeyHolders } from './key-holders.ts';

const MATCHES_MAX = 50;

export async function searchJobs(
  tables: Tables,
  text: string,
  options: DatabaseWaitOptions,
): Promise<JobMatches> {
  const limits = parseLimits(options);
  checkText(text, 'search');
  const groups = await findGroups(tables, ALL_STATES, limits);
  const types = listTypes(groups);
  const keys = types.map((name) => toKey(tables.namespace, name, text));
  const jobs = await readJobs(tables, keys, limits);
  const typesWithKey = await findTypesWithKey(tables, { types, text }, limits);
  for (const name of typesWithKey) {
    if (jobs.length > MATCHES_MAX) break;
    const page = { ...options, name, orderingKey: text, limit: MATCHES_MAX + 1 };
    // Leave out a job whose ID equals its ordering key, because the search by ID found it.
    jobs.push(...(await listJobs(tables, page)).items.filter(({ id }) => id !== text));
  }
  const isExact = jobs.length > 0;
  const found = isExact ? jobs : await searchRecent(tables, { groups, text }, limits);
  return {
    items: await addKeyHolders(tables, found.slice(0, MATCHES_MAX), limits),
    typesWithKey,
    isExact,
    hasMore: found.length > MATCHES_MAX,
  };
}

async function findTypesWithKey(
  tables: Tables,
  { types, text }: { types: readonly string[]; text: string },
  limits: Limits,
): Promise<string[]> {
  if (text === '' || text.length > KEY_LENGTH_MAX) return [];
  const parts = types.map((name) => ({
    where: { ordering_hash: hashOrderingKey(tables, name, text), ticket: { atLeast: 0 } },
    orderBy: ['state' as const],
    limit: 1,
  }));
  const rows = await readParts(tables, { columns: ['name'], parts }, limits);
  return rows.map(({ name }) => name).sort();
}

async function searchRecent(
  tables: Tables,
  { groups, text }: { groups: readonly Group[]; text: string },
  limits: Limits,
): Promise<JobReport[]> {
  const columns = ['ordering_key', 'updated_at'] as const;
  const lowercase = text.toLowerCase();
  const matches = (value: string | null) => value?.toLowerCase().includes(lowercase);
  const keys = (await readNewest(tables, { groups, columns }, limits))
    .flatMap(({ rows }) => rows)
    .filter(({ id, ordering_key }) => matches(id) || matches(ordering_key))
    .sort((a, b) => b.updated_at - a.updated_at)
    .slice(0, MATCHES_MAX + 1)
    .map(({ name, id }) => toKey(tables.namespace, name, id));
  return await readJobs(tables, keys, limits);
}

/** Returns the most recently updated job first. */
async function readJobs(
  tables: Tables,
  key: readonly string[],
  limits: Limits,
): Promise<JobReport[]> {
  const columns = [...REPORT_COLUMNS, 'expires_at', 'check_at'] as const;
  const parts = key.length > 0 ? [{ where: { key } }] : [];
  return (await readParts(tables, { columns, parts }, limits))
    .filter((row) => !tables.hasExpired(row))
    .sort((a, b) => b.updated_at - a.updated_at)
    .map((row) => reportJob(row, tables.now()));
}
