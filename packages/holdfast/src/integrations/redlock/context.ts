/** What the locks of one `Redlock` share. */

import type { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import type { SessionContext } from './shared-session.ts';
import type { Shifts } from './shifts.ts';
import type { SilenceLimit } from './silence-limit.ts';
import type { Waiters } from './waiters.ts';

export interface Context extends SessionContext {
  /** Aborts at `quit`. */
  readonly closed: AbortSignal;
  readonly silence: SilenceLimit;
  /** A try begins its duration only when it is about to be sent, so a burst does not use up the time of its locks. */
  readonly tries: ConcurrencyLimit;
  /** For locks that were free. */
  readonly newShifts: Shifts;
  /** For locks that are extended or come from a queue. They do not wait behind a burst of tries. */
  readonly movedShifts: Shifts;
  readonly waiters: Waiters;
}
