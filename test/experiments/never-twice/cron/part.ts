/** The result type for each part of `prove cron`. */
import type { Results } from '../../../../scripts/experiment.ts';

/** `twice` counts runs with two effects in the control. */
export interface Part {
  readonly ok: boolean;
  readonly meetsTargets?: boolean;
  readonly results: Results;
  readonly twice?: number;
}

/** Joins the runs of one part on several stores. The control counts only if it has broken on each. */
export function joinParts(parts: readonly Part[]): Part {
  return {
    ok: parts.every(({ ok }) => ok),
    results: Object.assign({}, ...parts.map(({ results }) => results)),
    twice: Math.min(...parts.map(({ twice = 0 }) => twice)),
  };
}
