/** Runs a command as one attempt at a scheduled run. It is dead before another attempt can start. */
import { onAbort } from '../../base/abort.ts';
import { systemClock as clock } from '../../base/node/system.ts';
import { STOP_MS } from '../../client/schedule/schedule.ts';
import type { ScheduledRun } from '../../client/schedule/scheduled-run.ts';
import { describeStartError } from './start-problem.ts';
import { superviseCommand } from './supervised-command.ts';
import type { Result } from './supervisor.ts';

/**
 * When the signal of the run aborts, the command gets SIGTERM, and SIGKILL after this time. Both come before the
 * attempt is given up.
 */
const GRACE_MS = STOP_MS - 3_000;
/** If the supervisor does not answer, this process kills the command. */
const KILL_MS = STOP_MS - 2_000;

/** `program` is the path of the `holdfast` executable. Rejects unless the command ends with the exit code 0. */
export async function runScheduledCommand(
  { id, grant, signal }: Pick<ScheduledRun, 'id' | 'grant' | 'signal'>,
  command: readonly string[],
  program: string,
): Promise<void> {
  signal.throwIfAborted();
  const running = superviseCommand(grant, command, { program, env: { HOLDFAST_RUN_ID: id } });
  // The grant may end early, for instance because the client closes. Another attempt can then start soon.
  grant.onEnd(running.kill);
  let cancelKill = (): void => {};
  const unlink = onAbort(signal, () => {
    running.end(GRACE_MS);
    cancelKill = clock.wakeAt(clock.now() + KILL_MS, running.kill, true);
  });
  try {
    const result = await running.ended;
    // A command may finish its work after the signal, as at a shutdown.
    if (result.code === 0 && (signal.aborted || !result.isLost)) return;
    signal.throwIfAborted();
    const [program = ''] = command;
    const failure = `${program} ${describeFailure(program, result)}`;
    if (result.isLost || result.isTooLate) {
      grant.context.log('warn', `${id} was interrupted: ${failure}`, {});
      // A late renewal may have kept the lock. Without this release, the command would count as failed.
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
  if (isTooLate || isLost) return 'was ended, because the lock was not renewed in time';
  if (signal) return `was ended by ${signal}`;
  return `ended with the exit code ${code}`;
}
