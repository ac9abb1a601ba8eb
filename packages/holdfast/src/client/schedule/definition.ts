/** Stores the cron expression of a process, and detects whether its clock was wrong when it did so. */
import type { Clock } from '../../base/clock.ts';
import type { ClientContext } from '../context.ts';
import type { WaitOptions } from '../limits.ts';
import type { Expression } from './expression.ts';
import { LATE_MS_MAX } from './rules.ts';
import { define, type ScheduleState } from './state.ts';
import { changeState } from './store.ts';
import { tickId } from './tick.ts';

/** Includes the host and the pid, because several processes may have the same `holder`. */
export function processName({ identity }: ClientContext): string {
  return `${identity.holder} ${identity.host}:${identity.pid}`;
}

/** When a process stored its expression, on the wall clock and on the monotonic clock. */
export interface Definition {
  readonly wallMs: number;
  readonly nowMs: number;
  /** The newest moment that had been decided before. */
  readonly decidedMs: number;
}

/**
 * Whether the clock was set after this definition and before the first tick. A machine may synchronize its clock only
 * some time after it boots.
 */
export function wasClockSet(
  definition: Definition | undefined,
  state: ScheduleState | undefined,
  clock: Clock,
): boolean {
  if (!definition || !state) return false;
  const { wallMs, nowMs } = definition;
  if (state.decidedMs !== wallMs) return false;
  return Math.abs(clock.wall() - wallMs - (clock.now() - nowMs)) > LATE_MS_MAX;
}

interface StoreOptions extends WaitOptions {
  /** Set if this process has stored its expression before. */
  readonly earlier: Definition | undefined;
  /** A process that has ended, so that its expression may be replaced. */
  readonly endedProcess: string | undefined;
  /** The last state before the engine lost data. It replaces a missing or older one. */
  readonly lost: ScheduleState | undefined;
}

/**
 * Stores the expression. A process that has done so before replaces an existing state only if its clock was set since, or
 * if `endedProcess` has defined that state.
 */
export async function storeExpression(
  context: ClientContext,
  expression: Expression & { readonly name: string },
  { earlier, endedProcess, lost, ...options }: StoreOptions,
): Promise<{ readonly definition: Definition | undefined; readonly state: ScheduleState }> {
  const { name } = expression;
  const { clock } = context;
  let definition = earlier;
  const step = (found: ScheduleState | undefined) => {
    const isFromSnapshot = found && lost && found.version < lost.version;
    const stored = isFromSnapshot ? undefined : found;
    const nowMs = clock.wall();
    let present = stored ?? lost;
    let droppedMs: number | undefined;
    if (stored && earlier) {
      if (wasClockSet(earlier, stored, clock)) {
        // The first tick was chosen by the wrong clock.
        droppedMs = stored.nextMs;
        present = { ...stored, decidedMs: earlier.decidedMs, nextMs: undefined };
      } else if (stored.definedBy !== endedProcess) return { state: stored, droppedMs };
    }
    definition = { wallMs: nowMs, nowMs: clock.now(), decidedMs: present?.decidedMs ?? 0 };
    const by = context.identity.holder;
    const state = define(present, expression, { nowMs, by, definedBy: processName(context) });
    return { state, droppedMs };
  };
  const { state, droppedMs } = await changeState(context, name, step, options);
  if (droppedMs !== undefined && droppedMs <= clock.wall()) {
    const text = `${tickId(name, droppedMs)} does not run, because the clock was set before this first tick; holdfast cron run --extra adds a tick`;
    context.log('warn', text, { schedule: name });
  }
  return { definition, state };
}
