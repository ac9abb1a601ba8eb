/** The result of one part of the experiment `cron`. */
import type { Results } from '../../../scripts/experiment.ts';

/** `twice` counts ticks with two effects in the control. */
export interface Part {
  readonly ok: boolean;
  readonly meetsTargets?: boolean;
  readonly results: Results;
  readonly twice?: number;
}
