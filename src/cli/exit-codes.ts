/** The exit codes of all commands. `docs/command-line.md` has the same table, which a test compares. */
import type { HoldfastError } from '../model/errors.ts';

export const EXIT = {
  free: 1,
  usage: 64,
  unavailable: 69,
  jobFailed: 70,
  notAcquired: 75,
  denied: 77,
  deadlock: 78,
  lost: 79,
  timedOut: 124,
  cannotStart: 126,
  notFound: 127,
} as const;

/** What each code means. If the command under a lock exits on its own, its exit code is passed on instead. */
export const EXIT_MEANINGS: Readonly<Record<keyof typeof EXIT, string>> = {
  free: 'there is nothing to show, release or delete: the lock is free, or the key is missing',
  usage: 'the arguments are wrong',
  unavailable:
    'the locks cannot be reached or read, the output cannot be written, or `doctor` has found a fault',
  jobFailed: 'the tick of `cron run` has failed',
  notAcquired: 'the lock is taken, and `--try` does not wait; or its cooldown is not over',
  denied: 'this user may not do this, or did not log in',
  deadlock: 'the command already runs under this lock, and would wait for itself',
  lost: 'the lock was lost, and the command was ended',
  timedOut: 'the lock was not free within the time of `--wait`',
  cannotStart: 'the command under the lock cannot be started',
  notFound: 'the command under the lock was not found',
};

const BY_ERROR: { readonly [code: string]: number | undefined } = {
  'invalid-argument': EXIT.usage,
  'token-invalid': EXIT.usage,
  'job-failed': EXIT.jobFailed,
  'not-acquired': EXIT.timedOut,
  'permission-denied': EXIT.denied,
  unauthenticated: EXIT.denied,
  deadlock: EXIT.deadlock,
  'grant-lost': EXIT.lost,
  'session-lost': EXIT.lost,
};

export function exitCodeOf({ code }: HoldfastError): number {
  return BY_ERROR[code] ?? EXIT.unavailable;
}
