/** Exit codes for all commands. They're documented in `docs/guides/command-line.md`. */
import type { HoldfastError } from '../model/errors.ts';

export const EXIT = {
  free: 1,
  usage: 64,
  unavailable: 69,
  notAcquired: 75,
  denied: 77,
  deadlock: 78,
  lost: 79,
  timedOut: 124,
  cannotStart: 126,
  notFound: 127,
} as const;

const BY_ERROR: { readonly [code: string]: number | undefined } = {
  'invalid-argument': EXIT.usage,
  'invalid-token': EXIT.usage,
  'not-acquired': EXIT.timedOut,
  'permission-denied': EXIT.denied,
  unauthenticated: EXIT.denied,
  deadlock: EXIT.deadlock,
  'stale-token': EXIT.lost,
  'lock-lost': EXIT.lost,
  'session-lost': EXIT.lost,
};

export function exitCodeOf({ code }: HoldfastError): number {
  return BY_ERROR[code] ?? EXIT.unavailable;
}
