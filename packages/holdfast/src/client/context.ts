/** The state that all of a client's primitives share. */

import type { BackgroundReleases } from './background-releases.ts';
import type { Drain } from './drain.ts';
import type { Reader } from './reader.ts';
import type { Instrumentation } from './report/instrumentation.ts';
import type { SummaryReporter } from './report/summaries.ts';
import type { SessionContext } from './session/context.ts';
import type { Sessions } from './session/sessions.ts';

export interface ClientContext extends SessionContext {
  /** Only set if the client has an observer or a tracer. */
  readonly instrumentation: Instrumentation | undefined;
  /** Only set if the client uses `releaseInBackground`. */
  readonly backgroundReleases: BackgroundReleases | undefined;
  readonly drain: Drain;
  readonly reader: Reader;
  readonly sessions: Sessions;
  readonly summaries: SummaryReporter;
}
