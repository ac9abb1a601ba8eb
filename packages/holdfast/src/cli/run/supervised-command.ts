/**
 * Runs a command under a grant, in a process group of its own. `supervisor.ts` leads the group, and ends it before the
 * lock can go to another holder.
 */
import { type ChildProcess, fork } from 'node:child_process';
import { sleep } from '../../base/clock.ts';
import { systemClock as clock } from '../../base/node/system.ts';
import type { Grant } from '../../client/grant.ts';
import { environmentOf } from './environment.ts';
import { signalSession } from './process-groups.ts';
import { keepOutputBlocking } from './shared-output.ts';
import type { Order, Result } from './supervisor.ts';
import { detachedStreams, killTree, relayConsole } from './windows-processes.ts';

/** The time between SIGTERM and SIGKILL, as a fraction of the TTL. A renewal is normally confirmed long before. */
const GRACE_FRACTION = 0.2;
const GRACE_MS_MAX = 10_000;
/** Killed processes end at once, unless they wait for a device. */
const KILL_MS_MAX = 1_000;

export interface CommandOptions {
  /** The path of the `holdfast` executable, which also acts as the supervisor. */
  readonly program: string;
  /** Added to the environment of the command. */
  readonly env?: NodeJS.ProcessEnv;
}

export interface SupervisedCommand {
  /**
   * Resolves when the command and all that it started have ended. The result has `isTooLate` if the command could not
   * start in time.
   */
  readonly ended: Promise<Result>;
  signal(signal: NodeJS.Signals): void;
  /** Sends SIGTERM now. SIGKILL follows after `graceMs`, or earlier if the lock could then go to another holder. */
  end(graceMs: number): void;
  /** Kills the command and all that it started before it returns. */
  kill(): void;
}

export function superviseCommand(
  grant: Grant,
  command: readonly string[],
  { program, env }: CommandOptions,
): SupervisedCommand {
  const { session } = grant;
  session.renewOften();
  const ownGraceMs = Math.min(session.ttlMs * GRACE_FRACTION, GRACE_MS_MAX);
  const supervisor = startSupervisor(program);
  relayConsole(supervisor);
  const result = resultOf(supervisor);
  const order = (message: Order): void => {
    // If the supervisor has ended, `result` reports it.
    if (supervisor.connected) supervisor.send(message, () => {});
  };
  const extend = (): void => {
    const leftMs = session.remainingMs;
    const atNs = process.hrtime.bigint() + BigInt(Math.floor(leftMs * 1e6));
    order({ type: 'extend', atNs: String(atNs), graceMs: ownGraceMs });
  };
  extend();
  order({ type: 'start', command, env: { ...environmentOf(grant, clock.wall()), ...env } });
  const stopExtending = session.onRenewal(extend);
  const end = (graceMs: number): void => order({ type: 'end', graceMs });
  grant.onEnd(() => {
    stopExtending();
    end(ownGraceMs);
  });
  let isOver = false;
  const finish = async (): Promise<Result> => {
    const ended = await result;
    stopExtending();
    await killGroup(supervisor.pid);
    isOver = true;
    // Without a result, the supervisor was killed: by itself at the deadline, or by another process.
    const isLost = !grant.held || session.remainingMs < ownGraceMs;
    return ended ?? { signal: 'SIGKILL', isLost };
  };
  return {
    ended: finish(),
    signal: (signal) => order({ type: 'signal', signal }),
    end,
    kill: () => {
      // After the command has ended, the pid may have been reused.
      if (isOver) return;
      if (process.platform === 'win32') killTree(supervisor);
      else tryKill(supervisor.pid);
    },
  };
}

/**
 * The flags of the application are not for the supervisor: a preloaded module would start its servers a second time, and
 * `--watch` would send messages. Only a loader is needed, for TypeScript sources and for the archives of Yarn.
 */
function startSupervisor(program: string): ChildProcess {
  keepOutputBlocking();
  const { NODE_OPTIONS, WATCH_REPORT_DEPENDENCIES: _, ...env } = process.env;
  return fork(program, ['supervise'], {
    // Detached processes lead a process group of their own. On Windows, only they outlive their parent.
    detached: true,
    stdio: [...detachedStreams(), 'ipc'],
    env: process.versions.pnp ? { ...env, NODE_OPTIONS } : env,
    ...(!program.endsWith('.ts') && { execArgv: [] }),
  });
}

function resultOf(supervisor: ChildProcess): Promise<Result | undefined> {
  return new Promise((resolve, reject) => {
    let result: Result | undefined;
    supervisor.once('message', (message: Result) => {
      result = message;
    });
    supervisor.once('error', reject);
    supervisor.once('close', (code, signal) => {
      const crash = code ? { error: `its supervisor ended with the exit code ${code}` } : undefined;
      // systemd signals all processes of a unit, also a supervisor that has no handlers yet.
      const isStopped = signal === 'SIGTERM' || signal === 'SIGINT';
      resolve(result ?? (isStopped ? { signal } : crash));
    });
  });
}

/** Resolves when no process of the group is left, so that the lock can be released. */
async function killGroup(leader: number | undefined): Promise<void> {
  const untilMs = clock.now() + KILL_MS_MAX;
  while (tryKill(leader) && clock.now() < untilMs) await sleep(clock, 5);
}

/** Sends SIGKILL. Returns false if no process was left. */
function tryKill(leader: number | undefined): boolean {
  if (leader === undefined || process.platform === 'win32') return false;
  return signalSession(leader, 'SIGKILL');
}
