/** Collects what the rows record about one job: its own row, its place in line, and its effects. */
import type { JobHistory } from '../../../model/job-browser.ts';
import {
  type DatabaseWaitOptions,
  type EffectReport,
  type JobId,
  WAITING_FOR_KEY_MAX,
} from '../../../model/jobs.ts';
import { listAttempts } from '../../history.ts';
import type { Limits } from '../../host.ts';
import { parseLimits } from '../../limits.ts';
import { comparePlaces, firstInLine } from '../../ordering/lookups.ts';
import type { JobRow } from '../../store/schema.ts';
import { select } from '../../store/statements.ts';
import type { Tables } from '../../store/tables.ts';
import { EFFECT_REPORT_COLUMNS, reportEffect } from '../effects.ts';
import { readKeyStatus } from '../ordering-keys.ts';
import { reportJob } from '../reports.ts';

const EFFECTS_MAX = 50;
/** How many finished effects, of any job, are searched for this job's. */
const FINISHED_EFFECTS_MAX = 2_000;
/** Each process estimates the database's clock, so their timestamps differ a little. */
const CLOCK_SLACK_MS = 1_000;

export async function readHistory(
  tables: Tables,
  { name, id }: JobId,
  options: DatabaseWaitOptions,
): Promise<JobHistory | undefined> {
  const limits = parseLimits(options);
  const row = await tables.read('jobs', tables.keyOfJob(name, id), limits);
  if (!row || tables.hasExpired(row)) return undefined;
  const child = { columns: ['state'], orderBy: ['state'], limit: 1 } as const;
  const [children] = await tables.run(
    [select('jobs', { ...child, where: { parent: row.key } })],
    limits,
  );
  return {
    ...reportJob(row, tables.now()),
    ...(await readKeyStatus(tables, row, limits)),
    lastDueAtMs: row.state === 'in-doubt' || row.effect_id !== null ? undefined : row.due_at,
    scheduledAtMs: row.scheduled_at ?? undefined,
    resumedAtMs: row.requested_at ?? undefined,
    expiresAtMs: row.expires_at ?? undefined,
    failures: row.failures,
    recentAttempts: listAttempts(row).map(
      ({ error: _error, errorDetail: _detail, ...attempt }) => attempt,
    ),
    hasCheckpoint: row.checkpoint !== null,
    hasChildren: children.length > 0,
    ahead: await readAhead(tables, row, limits),
    effects: await readEffects(tables, row, limits),
  };
}

async function readAhead(
  tables: Tables,
  row: JobRow,
  limits: Limits,
): Promise<JobHistory['ahead']> {
  if (row.state !== 'queued') return undefined;
  const before = select('jobs', {
    ...firstInLine(row.ordering_hash!, 'queued', WAITING_FOR_KEY_MAX),
    columns: ['id', 'ticket', 'position'],
    isDescending: true,
    after: [row.ticket, row.position],
  });
  const [jobs] = await tables.run([before], limits);
  const last = jobs.sort(comparePlaces).at(-1);
  return last && { count: jobs.length, lastId: last.id };
}

async function readEffects(tables: Tables, job: JobRow, limits: Limits): Promise<EffectReport[]> {
  if (job.attempts === 0) return [];
  const link = { namespace: job.namespace, job_name: job.name, job_id: job.id };
  const [open] = await tables.run(
    [
      select('effects', {
        columns: ['key'],
        where: { expires_at: null, ...link },
        limit: EFFECTS_MAX,
      }),
    ],
    limits,
  );
  const searches = listExpiries(tables, job).map((atMost) =>
    select('effects', {
      columns: ['key', 'namespace', 'job_name', 'job_id'],
      where: { expires_at: { atMost } },
      orderBy: ['expires_at'],
      isDescending: true,
      limit: FINISHED_EFFECTS_MAX,
    }),
  );
  const own = (await tables.run(searches, limits))
    .flat()
    .filter(
      (one) =>
        one.job_id === job.id && one.job_name === job.name && one.namespace === job.namespace,
    );
  // Also include the effect that's blocking the job, which another caller may have started.
  const blocking = job.effect_id === null ? [] : [tables.keyOf(job.effect_id)];
  const keys = new Set([...blocking, ...[...open, ...own].map((one) => one.key)]);
  const key = [...keys].slice(0, EFFECTS_MAX);
  if (key.length === 0) return [];
  const [rows] = await tables.run(
    [select('effects', { columns: EFFECT_REPORT_COLUMNS, where: { key } })],
    limits,
  );
  return rows
    .sort((a, b) => a.first_called_at - b.first_called_at)
    .map((row) => reportEffect(row, job, tables.now()));
}

/**
 * Finished effects are only indexed by when they expire, which is one retention period after they
 * finish. This returns the expiry times to search backward from. An effect has usually finished by
 * the time of its job's last update, but an operator can also resolve it long after the job
 * stopped.
 */
function listExpiries(tables: Tables, job: JobRow): number[] {
  if (job.state === 'completed' && job.expires_at !== null)
    return [job.expires_at + CLOCK_SLACK_MS];
  const finishedMs = job.state === 'running' ? [tables.now()] : [tables.now(), job.updated_at];
  const retentionMs = Math.max(job.retention_ms, tables.host.retentionMs);
  return finishedMs.map((ms) => ms + retentionMs + CLOCK_SLACK_MS);
}
