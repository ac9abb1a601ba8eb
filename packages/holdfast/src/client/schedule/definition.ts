/** Stores the cron expression of a process, and detects whether its clock was wrong when it did so. */
import type { Clock } from '../../base/clock.ts';
import type { ClientContext } from '../context.ts';
import type { WaitOptions } from '../limits.ts';
import type { Expression } from './expression.ts';
import { LATE_MS_MAX, type Rules } from './rules.ts';
import { define, type ScheduleState } from './state.ts';
import { type Change, changeState } from './store.ts';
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

/**
 * Stores the expression. `earlier` is set if this process has stored it before. Then an existing state is replaced only
 * if it was stored before the clock was set, or was defined by `ended`, a process that has ended. `lost` is the last
 * state before the engine lost data. It replaces a missing or older one.
 */
export async function storeExpression(
  context: ClientContext,
  name: string,
  expression: Expression & Pick<Rules, 'delayMs'>,
  {
    earlier,
    ended,
    lost,
    ...options
  }: WaitOptions & { earlier?: Definition; ended?: string; lost?: ScheduleState | undefined },
): Promise<{ readonly definition: Definition | undefined; readonly state?: ScheduleState }> {
  const { clock } = context;
  let definition = earlier;
  let droppedMs: number | undefined;
  const step = (found: ScheduleState | undefined): Change => {
    const stored = found && lost && found.version < lost.version ? undefined : found;
    const nowMs = clock.wall();
    const isWrong = wasClockSet(earlier, stored, clock);
    droppedMs = isWrong ? stored?.nextMs : undefined;
    const isKept = earlier && !isWrong && stored?.definedBy !== ended;
    if (stored && isKept) return { state: stored };
    const present =
      stored && earlier && isWrong
        ? { ...stored, decidedMs: earlier.decidedMs, nextMs: undefined }
        : (stored ?? lost);
    definition = { wallMs: nowMs, nowMs: clock.now(), decidedMs: present?.decidedMs ?? 0 };
    const [by, definedBy] = [context.identity.holder, processName(context)];
    const state = define(present, expression, { nowMs, by, definedBy });
    const { delayMs } = expression;
    return { state: (state.delayMs ?? 0) === delayMs ? state : { ...state, delayMs } };
  };
  const { state } = await changeState(context, name, step, options);
  if (droppedMs !== undefined && droppedMs <= clock.wall()) {
    const text = `${tickId(name, droppedMs)} does not run, because the clock was set before this first tick; holdfast cron run --extra adds a tick`;
    context.log('warn', text, { schedule: name });
  }
  return { definition, ...(state && { state }) };
}
