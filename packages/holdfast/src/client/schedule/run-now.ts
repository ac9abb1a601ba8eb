/** Runs a schedule now, and waits for the end of the tick, in whichever process it runs. */
import { HoldfastError, withOutcome } from '../../model/errors.ts';
import type { ClientContext } from '../context.ts';
import type { WaitOptions } from '../limits.ts';
import { hasTimedOut, withLimits } from '../limits.ts';
import { Lock } from '../recipes/lock.ts';
import { describeClaim } from '../waiting.ts';
import { parseState, type StoredSchedule, stateKey } from './records.ts';
import { mayStart, type ScheduleState, type TickReport } from './state.ts';
import { addTick, parseReport, readSchedules, reportKey } from './store.ts';
import { tickId } from './tick.ts';

/** Normally, a tick starts within a second or two. */
const START_MS = 5_000;

export interface RunHooks {
  /** Runs before the tick is added, within the limits of the call. */
  prepare(limits: WaitOptions): Promise<void>;
  /** Called when the tick was added, with its moment and the new state. */
  onAdded(atMs: number, state: ScheduleState | undefined): void;
}

/**
 * Errors: `invalid-argument`; `job-failed`. After the end of the time limit, the tick goes on, and the outcome is
 * `unknown`.
 */
export function runNow(
  context: ClientContext,
  name: string,
  options: WaitOptions = {},
  hooks?: RunHooks,
): Promise<TickReport> {
  return withLimits(context, options, async (signal) => {
    const { clock } = context;
    await hooks?.prepare({ signal });
    const { atMs, state } = await addTick(context, name, { signal });
    hooks?.onAdded(atMs, state);
    const id = tickId(name, atMs);
    const warn = (): void => void warnUnlessStarted(context, name, atMs).catch(() => {});
    const cancelWarning = clock.wakeAt(clock.now() + START_MS, warn, true);
    const report = await waitForReport(context, { name, atMs }, signal).finally(cancelWarning);
    if (report?.state === 'done') return report;
    if (report) {
      // A tick that has failed may have done a part of its work.
      const outcome = report.attempts ? 'unknown' : 'rejected';
      throw new HoldfastError('job-failed', `${id} ${report.state}: ${report.why}`, { outcome });
    }
    if (!hasTimedOut(signal)) throw withOutcome(signal.reason, 'unknown');
    const text = `${id} has not ended in time, and goes on`;
    throw new HoldfastError('deadline-exceeded', text, { outcome: 'unknown' });
  });
}

/** Returns `undefined` when `signal` aborts. */
async function waitForReport(
  context: ClientContext,
  { name, atMs }: { readonly name: string; readonly atMs: number },
  signal: AbortSignal,
): Promise<TickReport | undefined> {
  const { reader, namespace } = context;
  const key = stateKey(namespace, name);
  try {
    for await (const { isWhole, records, deleted } of reader.followRecords(key, signal)) {
      const stored = records.find((record) => record.key === key);
      const isUnchanged = !stored && !isWhole && !deleted.includes(key);
      if (isUnchanged) continue;
      if (stored && parseState(stored).open.some((tick) => tick.atMs === atMs)) continue;
      const report = await reader.record(namespace + reportKey(name, { atMs }), signal);
      if (report) return parseReport(report);
      const text = `the schedule was removed, its historyMax is too small, or the engine has lost ${tickId(name, atMs)} in a failover or a restore; it may have run`;
      throw new HoldfastError('job-failed', text);
    }
  } catch (error) {
    if (!signal.aborted) throw withOutcome(error, 'unknown');
  }
  return undefined;
}

/** Logs what the tick waits for, because the call would otherwise seem to hang. */
async function warnUnlessStarted(
  context: ClientContext,
  name: string,
  atMs: number,
): Promise<void> {
  const schedule = (await readSchedules(context)).find((one) => one.name === name);
  const tick = schedule?.state.open.find((one) => one.atMs === atMs);
  if (!schedule || tick?.attempts !== 0) return;
  const why = mayStart(schedule.state, tick)
    ? await findObstacle(context, schedule)
    : 'the end of the pause';
  const text = `${tickId(name, atMs)} has not started, and waits for ${why}`;
  context.log('warn', text, { schedule: name, waitedMs: START_MS });
}

async function findObstacle(
  context: ClientContext,
  { name, runningMs }: StoredSchedule,
): Promise<string> {
  if (runningMs.length > 0) return 'another tick';
  const { holder } = await new Lock(name, context).inspect();
  return holder
    ? `the lock "${name}", held by ${describeClaim(holder)}`
    : 'a process with this schedule';
}
