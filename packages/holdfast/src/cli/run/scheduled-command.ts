/**
 * Runs a command as one attempt at a scheduled run, and makes sure it's dead before another attempt
 * can start.
 */
import { onAbort } from '../../base/abort.ts';
import { systemClock as clock } from '../../base/node/system.ts';
import { STOP_MS } from '../../client/schedule/schedule.ts';
import type { ScheduledRun } from '../../client/schedule/scheduled-run.ts';
import { describeStartError } from './start-problem.ts';
import { superviseCommand } from './supervised-command.ts';
import type { Result } from './supervisor.ts';

/**
 * When the run's signal aborts, the command gets SIGTERM, and then SIGKILL after this long. Both
 * happen before the scheduler gives up on the attempt.
 */
const GRACE_MS = STOP_MS - 3_000;
/** How long after an abort this process kills the command itself, if the supervisor hasn't. */
const KILL_MS = STOP_MS - 2_000;

/** `program` is the path to the `holdfast` executable. Rejects unless the command exits with 0. */
export async function runScheduledCommand(
  { id, grant, signal }: Pick<ScheduledRun, 'id' | 'grant' | 'signal'>,
  command: readonly string[],
  program: string,
): Promise<void> {
  signal.throwIfAborted();
  const running = superviseCommand(grant, command, { program, env: { HOLDFAST_RUN_ID: id } });
  // Kill the command if the lock is released early, such as when the client closes, because another
  // attempt could start right away.
  grant.onEnd(running.kill);
  let cancelKill = (): void => {};
  const unlink = onAbort(signal, () => {
    running.end(GRACE_MS);
    cancelKill = clock.wakeAt(clock.now() + KILL_MS, running.kill, true);
  });
  try {
    const result = await running.ended;
    // A command can still finish successfully after the signal aborts, such as during a graceful
    // shutdown.
    if (result.code === 0 && (signal.aborted || !result.isLost)) return;
    signal.throwIfAborted();
    const [program = ''] = command;
    const failure = `${program} ${describeFailure(program, result)}.`;
    if (result.isLost || result.isTooLate) {
      grant.context.log('warn', `${id} was interrupted: ${failure}`, {});
      // A late renewal may have saved the lock. Release it so that the run counts as interrupted
      // rather than failed.
      await grant.release();
    }
    throw new Error(failure);
  } finally {
    unlink();
    cancelKill();
  }
}

function describeFailure(
  program: string,
  { code, signal, error, isTooLate, isLost }: Result,
): string {
  if (error) return describeStartError(program, error);
  if (isTooLate || isLost) return "was terminated because the lock wasn't renewed in time";
  if (signal) return `was terminated by ${signal}`;
  return `exited with code ${code}`;
}
