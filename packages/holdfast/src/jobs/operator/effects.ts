/** Lets operators list and resolve effects. */
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { EffectReport, Effects } from '../../model/jobs.ts';
import {
  findState,
  hasResponse,
  isRetryable,
  listActions,
  listLateResponses,
  resolve,
} from '../effects/rules.ts';
import { findJobs, type LinkedJob, resumeJobs, updateEffect } from '../effects/table.ts';
import { ACTIVE } from '../job-rows.ts';
import { parseLimits } from '../limits.ts';
import { COLUMNS, type EffectRow } from '../store/schema.ts';
import { select } from '../store/statements.ts';
import type { Tables } from '../store/tables.ts';
import { decodeValue } from '../values.ts';
import { cutPage, PAGE_OPTIONS, parsePage } from './pages.ts';
import { reportState } from './reports.ts';

/**
 * After this long, we assume that `store` failed or its caller crashed, and that no other caller is
 * coming.
 */
const UNATTENDED_AFTER_MS = 60_000;
const VALUES = ['payload', 'response', 'late_responses', 'result', 'error_detail'];
export const EFFECT_REPORT_COLUMNS = Object.keys(COLUMNS.effects).filter(
  (name) => !VALUES.includes(name),
) as (keyof EffectRow)[];
const WORDS: readonly unknown[] = ['call-again', 'abandon', 'reopen', 'acknowledge'];

export function operateEffects(tables: Tables): Effects {
  return {
    async list(options = {}) {
      const limits = parseLimits(options, PAGE_OPTIONS);
      const { limit, after } = parsePage(options, ['time', 'string']);
      const where = { expires_at: null, namespace: tables.namespace };
      const page = select('effects', {
        columns: EFFECT_REPORT_COLUMNS,
        where,
        orderBy: ['first_called_at', 'id'],
        after,
        limit: limit + 1,
      });
      const [found] = await tables.run([page], limits);
      const { rows, next } = cutPage(found, limit, (last) => [last.first_called_at, last.id]);
      const jobs = await findJobs(tables, rows, limits);
      return { items: rows.map((row, at) => reportEffect(row, jobs[at], tables.now())), next };
    },

    async get(id, options = {}) {
      const limits = parseLimits(options);
      const row = await tables.read('effects', tables.keyOf(id), limits);
      if (!row) return undefined;
      const [job] = await findJobs(tables, [row], limits);
      const unstored = hasResponse(row) && row.state !== 'completed' ? [row.response] : [];
      return {
        ...reportEffect(row, job, tables.now()),
        payload: decodeValue(row.payload),
        responses: [...unstored, ...Object.values(listLateResponses(row))].map(decodeValue),
        result: decodeValue(row.result),
        errorDetail: row.error_detail ?? undefined,
      };
    },

    async resolve(id, resolution, options) {
      if (!options?.version)
        throw invalidArgument(
          'version: expected the effect version that you based your decision on. Get it from effects.get or effects.list.',
        );
      const limits = parseLimits(options, { version: 'string' });
      if (!WORDS.includes(resolution) && !('response' in Object(resolution)))
        throw invalidArgument(
          `The resolution must be { response } or one of: ${WORDS.join(', ')}.`,
        );
      const row = await tables.read('effects', tables.keyOf(id), limits);
      if (!row) throw new HoldfastError('not-found', `Effect "${id}" doesn't exist.`);
      const changed = `Effect "${id}" has changed since that version. Review it again before resolving it.`;
      if (row.version !== options.version) throw new HoldfastError('conflict', changed);
      const action = typeof resolution === 'string' ? resolution : 'response';
      if (!listActions(row, tables.now()).includes(action))
        throw new HoldfastError(
          'conflict',
          `Can't apply "${action}" to effect "${id}" because its state is ${findState(row, tables.now())}.`,
        );
      const next = updateEffect(tables, row, resolve(row, resolution, tables.now()));
      // If the update matches no row, an earlier attempt may have succeeded and lost its response.
      // We read the row to see whether it has the version that we wrote.
      const outcome = await tables.retry(limits, async (left, last) => {
        if ((await tables.send([next.statement], left))[0] === 1) return undefined;
        const newest = await tables.readConfirmed('effects', row.key, left);
        return newest?.version === next.row.version ? undefined : (last?.outcome ?? 'rejected');
      });
      if (outcome) throw new HoldfastError('conflict', changed, { outcome });
      await resumeJobs(tables, next.row);
    },
  };
}

export function reportEffect(
  row: EffectRow,
  job: LinkedJob | undefined,
  nowMs: number,
): EffectReport {
  const { id, key, version, calls, holder } = row;
  return {
    id,
    idempotencyKey: key,
    version,
    state: findState(row, nowMs),
    needsIntervention: needsIntervention(row, job, nowMs),
    actions: listActions(row, nowMs),
    mayStillCall: row.error === null && row.state !== 'unused' && !hasResponse(row),
    retryableUntilMs:
      row.state === 'called' && isRetryable(row, nowMs) ? row.retryable_until! : undefined,
    calls,
    holder,
    error: row.error ?? undefined,
    job: job && { name: job.name, id: job.id, state: reportState(job.state) },
    firstCalledAtMs: row.first_called_at,
    updatedAtMs: row.updated_at,
  };
}

function needsIntervention(row: EffectRow, job: LinkedJob | undefined, nowMs: number): boolean {
  const state = findState(row, nowMs);
  if (state === 'late-response') return true;
  // An active job normally settles its own effect, but a snoozed job won't do that any time soon.
  const isSnoozedOnDoubt = state === 'in-doubt' && job?.state === 'delayed';
  if (job && ACTIVE.includes(job.state) && !isSnoozedOnDoubt) return false;
  if (state !== 'responded' && state !== 'call-again') return state === 'in-doubt';
  return (
    job?.state === 'failed' ||
    job?.state === 'cancelled' ||
    nowMs - row.updated_at > UNATTENDED_AFTER_MS
  );
}
