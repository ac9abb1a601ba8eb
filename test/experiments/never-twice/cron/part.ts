/** The result type for each part of `prove cron`. */
import type { Results } from '../../../../scripts/experiment.ts';

/** `twice` is the number of scheduled runs that the control billed twice. */
export interface Part {
  readonly ok: boolean;
  readonly meetsTargets?: boolean;
  readonly results: Results;
  readonly twice?: number;
}

/**
 * Combines one part's results from several stores. The control only passes if it did damage on
 * every store.
 */
export function joinParts(parts: readonly Part[]): Part {
  return {
    ok: parts.every(({ ok }) => ok),
    results: Object.assign({}, ...parts.map(({ results }) => results)),
    twice: Math.min(...parts.map(({ twice = 0 }) => twice)),
  };
}
