/** The state that all of a `Redlock` instance's locks share. */

import type { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import type { SessionContext } from './shared-session.ts';
import type { Shifts } from './shifts.ts';
import type { SilenceLimit } from './silence-limit.ts';
import type { Waiters } from './waiters.ts';

export interface Context extends SessionContext {
  /** Aborts when `quit` is called. */
  readonly closed: AbortSignal;
  readonly silence: SilenceLimit;
  /**
   * Limits concurrent attempts. A lock's duration only starts when its request is about to be sent,
   * so waiting behind a burst doesn't use it up.
   */
  readonly tries: ConcurrencyLimit;
  /** Sessions for uncontended locks. */
  readonly newShifts: Shifts;
  /**
   * Sessions for locks that are extended or granted from a queue. They're separate so that they
   * don't wait behind a burst of new attempts.
   */
  readonly movedShifts: Shifts;
  readonly waiters: Waiters;
}
