/** The environment variables in which a command finds the locks that it runs under. */

import type { Grant } from '../../client/grant.ts';

/** The environment of a command that starts under `grant` at the wall time `nowMs`. */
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

/** The grants under which this process runs, as text, from the outermost to the innermost. */
export function enclosingGrants(): string[] {
  const { HOLDFAST_OUTER_GRANTS = '', HOLDFAST_GRANT = '' } = process.env;
  return [...HOLDFAST_OUTER_GRANTS.split('\n'), HOLDFAST_GRANT].filter(Boolean);
}
