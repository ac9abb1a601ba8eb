/**
 * Errors for effects that are waiting for a decision. If `job.effect` throws one, the job records
 * which effect blocked it.
 */
import { listCauses } from '../../base/thrown.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { EffectRow } from '../store/schema.ts';

export interface Obstacle {
  readonly effect: EffectRow;
  /** Whether `idempotentFor` or `recover` could still determine the outcome. */
  readonly mayRetry: boolean;
}

const obstacles = new WeakMap<object, Obstacle>();
const errorsOfJobs = new WeakSet<object>();

/** Marks an error as coming from `job.effect`. To a job, an error from a plain `holdfast.effect` is like any other error. */
export function tieToJob<E>(error: E): E {
  errorsOfJobs.add(Object(error));
  return error;
}

/** Returns the job's effect that's behind this error, if it's in doubt or abandoned. */
export function findObstacle(error: unknown): Obstacle | undefined {
  return listCauses(error)
    .filter((one) => errorsOfJobs.has(Object(one)))
    .map((one) => obstacles.get(Object(one)))
    .find(Boolean);
}

export function doubtError(obstacle: Obstacle, cause: unknown): HoldfastError {
  const { id } = obstacle.effect;
  const remedy = obstacle.mayRetry
    ? "Retrying can settle that, and won't make it happen twice."
    : 'Check with its provider, then resolve it in the console or with `holdfast effects`.';
  const text = `Effect "${id}" is in doubt, because ${describeDoubt(obstacle.effect)}. ${remedy}`;
  return remember(new HoldfastError('in-doubt', text, { outcome: 'unknown', cause }), obstacle);
}

export function abandonedError(effect: EffectRow): HoldfastError {
  const text = `An operator abandoned the effect "${effect.id}". Reopen it to continue.`;
  return remember(new HoldfastError('cancelled', text, { outcome: 'unknown' }), {
    effect,
    mayRetry: false,
  });
}

export function unsavedResponseError(
  effect: EffectRow,
  problem: string,
  response: unknown,
): HoldfastError {
  const text = `${problem} The call did go through, so resolve the effect with the data in error.response.`;
  const error = new HoldfastError('invalid-argument', text, { outcome: 'unknown' });
  // Keep the property non-enumerable, so that loggers don't print any secrets in it.
  return remember(Object.defineProperty(error, 'response', { value: response }), {
    effect,
    mayRetry: false,
  });
}

/** The error's message may contain secrets, so this only says where to find it. */
function describeDoubt({ error, has_happened }: EffectRow): string {
  if (error === null) return 'no response arrived in time';
  if (has_happened) return error;
  return `its call threw ${error === 'Error' ? 'an error' : error} (see \`holdfast effects show\` for the message)`;
}

function remember(error: HoldfastError, obstacle: Obstacle): HoldfastError {
  obstacles.set(error, obstacle);
  return error;
}
