/** The environment variables that tell a command which locks it's running under. */

import type { Grant } from '../../client/grant.ts';

/**
 * Builds the environment for a command that starts under `grant`. `nowMs` is the wall-clock time.
 */
export function environmentOf(grant: Grant, nowMs: number): NodeJS.ProcessEnv {
  const deadlineMs = nowMs + grant.session.remainingMs;
  return {
    ...process.env,
    HOLDFAST_LOCK: String(grant.lock),
    HOLDFAST_TOKEN: String(grant.token),
    HOLDFAST_GRANT: String(grant),
    HOLDFAST_OUTER_GRANTS: enclosingGrants().join('\n') || undefined,
    HOLDFAST_DEADLINE: String(Math.floor(deadlineMs / 1_000)),
  };
}

/** Returns the serialized grants that this process is running under, outermost first. */
export function enclosingGrants(): string[] {
  const { HOLDFAST_OUTER_GRANTS = '', HOLDFAST_GRANT = '' } = process.env;
  return [...HOLDFAST_OUTER_GRANTS.split('\n'), HOLDFAST_GRANT].filter(Boolean);
}
