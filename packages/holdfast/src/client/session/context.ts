/** The state that all of a client's sessions share. */

import type { Backend, Identity } from '../../backend/contract.ts';
import type { Clock } from '../../base/clock.ts';
import type { Random } from '../../base/random.ts';
import type { Log } from '../log.ts';
import type { Requests } from './requests.ts';

export interface SessionContext {
  readonly backend: Backend;
  readonly clock: Clock;
  readonly random: Random;
  /** The prefix of every name and key. */
  readonly namespace: string;
  readonly identity: Identity;
  /** Whether the process may be frozen as soon as its calls have settled. */
  readonly isServerless: boolean;
  readonly log: Log;
  readonly requests: Requests;
  /** Aborts all remaining calls after `close` ends the sessions. */
  readonly closed: AbortSignal;
  /**
   * Returns `undefined` until the client starts closing, and then a promise that failing calls
   * await before they throw. It only settles after the code following `await close()` has run, so
   * that an uncaught error can't crash the program first.
   */
  readonly closing: () => Promise<void> | undefined;
}
