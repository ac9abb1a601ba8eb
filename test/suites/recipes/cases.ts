/** All cases of the recipe suite, which tests every recipe on any engine. */
import { electionCases } from './elections.ts';
import { lockCases } from './locks.ts';
import { otherCases } from './others.ts';
import { ownedCases } from './owned.ts';
import { scheduleCases } from './schedules.ts';
import { sessionCases } from './sessions.ts';
import { sharedLockCases } from './shared-locks.ts';
import { spreadCases } from './spreads.ts';
import type { RecipeCase } from './world.ts';

export function recipeCases(): readonly RecipeCase[] {
  return [
    ...sessionCases(),
    ...lockCases(),
    ...sharedLockCases(),
    ...ownedCases(),
    ...electionCases(),
    ...spreadCases(),
    ...otherCases(),
    ...scheduleCases(),
  ];
}
