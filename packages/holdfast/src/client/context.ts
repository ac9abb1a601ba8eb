/** What the primitives of one client share. */

import type { BackgroundReleases } from './background-releases.ts';
import type { Drain } from './drain.ts';
import type { Reader } from './reader.ts';
import type { Instrumentation } from './report/instrumentation.ts';
import type { SummaryReporter } from './report/summaries.ts';
import type { SessionContext } from './session/context.ts';
import type { Sessions } from './session/sessions.ts';

export interface ClientContext extends SessionContext {
  /** Absent if the client has neither an observer nor a tracer. */
  readonly instrumentation: Instrumentation | undefined;
  /** Absent if the client awaits its releases. */
  readonly backgroundReleases: BackgroundReleases | undefined;
  readonly drain: Drain;
  readonly reader: Reader;
  readonly sessions: Sessions;
  readonly summaries: SummaryReporter;
}
