/** What the sessions of one client share. */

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
  /** Aborts all calls, once `close` has ended the sessions. */
  readonly closed: AbortSignal;
  /**
   * Undefined until the client closes. Failing calls wait for this promise before they throw. It settles only after the
   * code that follows `await close()` has run. Otherwise an uncaught error could end the program before that code.
   */
  readonly closing: () => Promise<void> | undefined;
}
