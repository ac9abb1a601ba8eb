/**
 * Runs a command under a lock, in its own process group. `supervisor.ts` leads that group and kills
 * it before the lock can go to another holder.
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

/**
 * The time between SIGTERM and SIGKILL, as a fraction of the TTL. Renewals are normally confirmed
 * long before SIGTERM is due.
 */
const GRACE_FRACTION = 0.2;
const GRACE_MS_MAX = 10_000;
/** How long to wait for killed processes to exit. Only one that's blocked on a device is slow. */
const KILL_MS_MAX = 1_000;

export interface CommandOptions {
  /** The path of the `holdfast` executable, which also acts as the supervisor. */
  readonly program: string;
  /** Extra environment variables for the command. */
  readonly env?: NodeJS.ProcessEnv;
}

export interface SupervisedCommand {
  /**
   * Resolves once the command and all its child processes have exited. The result has `isTooLate`
   * if the command couldn't start in time.
   */
  readonly ended: Promise<Result>;
  signal(signal: NodeJS.Signals): void;
  /** Sends SIGTERM now. SIGKILL follows after `graceMs`, or earlier if the lock could then go to another holder. */
  end(graceMs: number): void;
  /** Synchronously kills the command and all its child processes. */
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
    // Ignore send errors, because `result` reports it if the supervisor has exited.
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
    // A missing result means that the supervisor was killed, either by itself at the deadline or by
    // another process.
    const isLost = !grant.held || session.remainingMs < ownGraceMs;
    return ended ?? { signal: 'SIGKILL', isLost };
  };
  return {
    ended: finish(),
    signal: (signal) => order({ type: 'signal', signal }),
    end,
    kill: () => {
      // Don't kill anything once the command has exited, because the PID may have been reused.
      if (isOver) return;
      if (process.platform === 'win32') killTree(supervisor);
      else tryKill(supervisor.pid);
    },
  };
}

/**
 * Starts the supervisor without the application's Node.js flags. A preloaded module would start its
 * servers a second time, and `--watch` would send its own IPC messages. We only keep flags when a
 * loader is needed, for TypeScript sources or Yarn's archives.
 */
function startSupervisor(program: string): ChildProcess {
  keepOutputBlocking();
  const { NODE_OPTIONS, WATCH_REPORT_DEPENDENCIES: _, ...env } = process.env;
  return fork(program, ['supervise'], {
    // A detached process leads its own process group. On Windows, that's also the only way to
    // outlive the parent.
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
      const crash = code ? { error: `its supervisor exited with code ${code}` } : undefined;
      // Dying from SIGTERM or SIGINT isn't a crash. systemd signals every process in a unit,
      // including a supervisor that hasn't installed its handlers yet.
      const isStopped = signal === 'SIGTERM' || signal === 'SIGINT';
      resolve(result ?? (isStopped ? { signal } : crash));
    });
  });
}

/** Resolves once every process in the group is gone, so that the lock can be released. */
async function killGroup(leader: number | undefined): Promise<void> {
  const untilMs = clock.now() + KILL_MS_MAX;
  while (tryKill(leader) && clock.now() < untilMs) await sleep(clock, 5);
}

/** Sends SIGKILL. Returns false if no process was left. */
function tryKill(leader: number | undefined): boolean {
  if (leader === undefined || process.platform === 'win32') return false;
  return signalSession(leader, 'SIGKILL');
}
