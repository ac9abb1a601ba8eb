import type { LockClient } from '../../packages/holdfast/src/client/client.ts';

/** Counts a client's live sessions, and the grants that they hold. */
export function statsOf({ context }: LockClient): { sessions: number; grants: number } {
  const { live } = context.sessions;
  return { sessions: live.length, grants: live.reduce((sum, { grants }) => sum + grants, 0) };
}
