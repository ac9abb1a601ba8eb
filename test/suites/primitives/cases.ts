/** Collects the cases that test every primitive on any backend. */

import { distributionCases } from './distributions.ts';
import { electionCases } from './elections.ts';
import { lockCases } from './locks.ts';
import { otherCases } from './others.ts';
import { ownedCases } from './owned.ts';
import { scheduleCases } from './schedules.ts';
import { sessionCases } from './sessions.ts';
import { sharedLockCases } from './shared-locks.ts';
import type { PrimitiveCase } from './world.ts';

export function primitiveCases(): readonly PrimitiveCase[] {
  return [
    ...sessionCases(),
    ...lockCases(),
    ...sharedLockCases(),
    ...ownedCases(),
    ...electionCases(),
    ...distributionCases(),
    ...otherCases(),
    ...scheduleCases(),
  ];
}
