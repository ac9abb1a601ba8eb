/** Reads the jobs and effects of guarded databases. The engine does not know them. */
import { abortable } from '../../base/abort.ts';
import { abortAfter, type Clock } from '../../base/clock.ts';
import { errorMessage, invalidArgument } from '../../model/errors.ts';
import { type Effects, type Jobs } from '../../model/work.ts';
import { type EffectRow, type JobRow, summarizeJob } from './work-rows.ts';

/** The part of a database guard that the console and the metrics use. */
export interface WorkSource {
  readonly jobs: Jobs;
  readonly effects: Pick<Effects, 'list' | 'resolve'>;
}

export interface Work {
  readonly jobs: readonly JobRow[];
  readonly effects: readonly EffectRow[];
  readonly gaps: readonly string[];
}

/** Returns a copy of the option `guards`. Errors: `invalid-argument`. */
export function checkGuards(guards: readonly WorkSource[] = []): readonly WorkSource[] {
  if (Array.isArray(guards) && guards.every((one) => one?.jobs?.list && one.effects?.list))
    return [...guards];
  throw invalidArgument(
    'guards: expected a list of database guards, such as [await guardPostgres(pool)]',
  );
}

/** Never rejects: a database that fails or is silent for `waitMs` leaves a gap. */
export async function readWork(
  guards: readonly WorkSource[],
  clock: Clock,
  waitMs: number,
): Promise<Work> {
  const parts = await Promise.all(
    guards.map(async (guard, database): Promise<Work> => {
      const place = guards.length > 1 ? ` in database ${database + 1}` : '';
      const { signal, unlink } = abortAfter(clock, waitMs, undefined);
      try {
        // The guard gives up first, because its error has the reason.
        const limit = { wait: Math.ceil(0.9 * waitMs), signal };
        const lists = Promise.all([guard.jobs.list(limit), guard.effects.list(limit)]);
        const [jobs, effects] = await abortable(lists, signal);
        const isCut = [jobs, effects].some(mayLackOpenRows);
        return {
          jobs: jobs.map((job) => ({ ...summarizeJob(job), database })),
          effects: effects.map((effect) => ({ ...effect, database })),
          gaps: isCut ? [`only the first ${REPORTS_MAX} jobs and effects${place} were read`] : [],
        };
      } catch (error) {
        const why = signal.aborted ? `no answer within ${waitMs} ms` : errorMessage(error);
        return { jobs: [], effects: [], gaps: [`jobs and effects${place} cannot be read: ${why}`] };
      } finally {
        unlink();
      }
    }),
  );
  return {
    jobs: parts.flatMap(({ jobs }) => jobs),
    effects: parts.flatMap(({ effects }) => effects),
    gaps: parts.flatMap(({ gaps }) => gaps),
  };
}

/** Open rows come first, so a full list that ends with a finished row has them all. */
function mayLackOpenRows(rows: readonly { readonly state: string }[]): boolean {
  return rows.length >= REPORTS_MAX && !['done', 'cancelled'].includes(rows.at(-1)!.state);
}

const REPORTS_MAX = 200;
