/** Finds out which job each listed job is waiting for. */
import type { ListedJob } from '../../../model/job-browser.ts';
import type { JobReport } from '../../../model/jobs.ts';
import type { Limits } from '../../host.ts';
import { holdsKey } from '../../job-rows.ts';
import { whereHolder } from '../../ordering/lookups.ts';
import { hashOrderingKey } from '../../ordering/options.ts';
import type { Tables } from '../../store/tables.ts';
import { readParts } from './groups.ts';

const COLUMNS = ['id', 'state', 'has_key', 'ordering_hash'] as const;

export async function addKeyHolders(
  tables: Tables,
  jobs: readonly JobReport[],
  limits: Limits,
): Promise<ListedJob[]> {
  const hashes = jobs.map((job) =>
    job.state === 'waiting' && job.orderingKey !== undefined && !job.holdsKey
      ? hashOrderingKey(tables, job.name, job.orderingKey)
      : undefined,
  );
  const wanted = [...new Set(hashes.filter((hash) => hash !== undefined))];
  const parts = wanted.length > 0 ? [{ where: whereHolder(wanted) }] : [];
  const holders = (await readParts(tables, { columns: COLUMNS, parts }, limits)).filter(holdsKey);
  return jobs.map((job, at) => ({
    ...job,
    waitingFor: holders.find(({ ordering_hash }) => ordering_hash === hashes[at])?.id,
  }));
}
