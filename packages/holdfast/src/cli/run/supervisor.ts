/**
 * Runs the command for `holdfast run`, and kills it before another process can acquire its lock.
 * The supervisor is a separate process so that it keeps working if the process that renews the lock
 * is frozen, blocked, or killed.
 *
 * It starts the command in a POSIX session and process group that it leads (see setsid(2)). At the
 * lock's deadline, it kills every process in that session, including itself. Without Linux's
 * `/proc`, it only kills its own process group. Windows doesn't have signals, so any signal there
 * immediately kills the command and its descendants.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { sleep } from '../../base/clock.ts';
import { systemClock as clock } from '../../base/node/system.ts';
import { invalidArgument } from '../../model/errors.ts';
import { hasOtherProcessesInSession, signalSession } from './process-groups.ts';
import { type Invocation, windowsInvocation } from './windows-command.ts';
import { killTree } from './windows-processes.ts';

/** Messages from the process that renews the lock. */
export type Order =
  | { readonly type: 'start'; readonly command: readonly string[]; readonly env: NodeJS.ProcessEnv }
  /**
   * Moves the deadline to `atNs`. That's a `process.hrtime` value, which all processes on a machine
   * agree on.
   */
  | { readonly type: 'extend'; readonly atNs: string; readonly graceMs: number }
  /**
   * The lock was lost. Sends SIGTERM now, and SIGKILL after `graceMs` or at the deadline, whichever
   * comes first.
   */
  | { readonly type: 'end'; readonly graceMs: number }
  | { readonly type: 'signal'; readonly signal: NodeJS.Signals };

/** How the command exited. */
export interface Result {
  readonly code?: number | null | undefined;
  readonly signal?: NodeJS.Signals | null | undefined;
  /** Set if the command did not start. */
  readonly error?: string | undefined;
  /** The deadline had passed before the command could start. */
  readonly isTooLate?: boolean;
  /** The command was told to exit because the lock was lost or about to expire. */
  readonly isLost?: boolean;
}

/** The signals that `holdfast run` passes on to the command. */
export const FORWARDED: readonly NodeJS.Signals[] =
  process.platform === 'win32'
    ? ['SIGINT', 'SIGTERM', 'SIGHUP']
    : ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT', 'SIGUSR1', 'SIGUSR2'];

/**
 * Signals that don't necessarily mean termination, since they can also request a reload. They go to
 * the command but not to its children. SIGHUP doesn't qualify on Windows, where it means that the
 * console was closed.
 */
export const NON_TERMINATING_SIGNALS: readonly NodeJS.Signals[] =
  process.platform === 'win32' ? [] : ['SIGHUP', 'SIGUSR1', 'SIGUSR2'];
const MEMBERS_CHECK_MS = 50;
/**
 * We delay forwarding because systemd signals a unit's processes one at a time, so its signal may
 * arrive just after the parent's message. Without the delay, the command would get the signal
 * twice.
 */
const FORWARD_DELAY_MS = 50;
/**
 * Duplicate signals within this window count as one, because many programs abort their cleanup on a
 * second signal.
 */
const DUPLICATE_SIGNAL_MS = 500;

export function supervise(): Promise<number> {
  return new Supervisor().run();
}

function invocationOf(command: readonly string[]): Invocation | undefined {
  const [file = '', ...args] = command;
  return process.platform === 'win32' ? windowsInvocation(command) : { file, args };
}

class Supervisor {
  #child: ChildProcess | undefined;
  #deadlineMs = Number.NEGATIVE_INFINITY;
  #graceMs = 0;
  /** When to follow SIGTERM with SIGKILL, unless the deadline comes first. */
  #killAtMs = Number.POSITIVE_INFINITY;
  #isLost = false;
  #wasToldToEnd = false;
  /** When the group last got each terminating signal, from this process or from another one. */
  readonly #signalledAtMs = new Map<NodeJS.Signals, number>();
  #cancelTimers = (): void => {};

  run(): Promise<number> {
    if (!process.connected)
      throw invalidArgument('This is an internal command. Use `holdfast run` instead.');
    // The supervisor assumes that each signal it gets has also reached the command. The title hides it from
    // `pkill -f holdfast` and `killall node`, which would signal the supervisor but not the command.
    process.title = 'lock-supervisor';
    // This process is in the command's group, so it can record the signals that the group gets.
    for (const signal of FORWARDED) process.on(signal, () => this.#recordSignal(signal));
    process.on('message', (order: Order) => this.#follow(order));
    // A disconnect means that the parent was killed, so nothing is renewing the lock anymore.
    process.once('disconnect', () => this.#sendSignal(this.#child ? 'SIGTERM' : 'SIGKILL'));
    return new Promise(() => {});
  }

  /**
   * Records that the group got this signal. systemd signals the command directly, so the command may exit before the
   * parent's message arrives.
   */
  #recordSignal(signal: NodeJS.Signals): void {
    if (NON_TERMINATING_SIGNALS.includes(signal)) return;
    this.#wasToldToEnd = true;
    this.#signalledAtMs.set(signal, clock.now());
  }

  /**
   * Forwards a signal, unless it's a terminating signal that the group also received at about the
   * same time.
   */
  #forward(signal: NodeJS.Signals): void {
    const sinceMs = clock.now() - DUPLICATE_SIGNAL_MS;
    clock.wakeAt(clock.now() + FORWARD_DELAY_MS, () => {
      if ((this.#signalledAtMs.get(signal) ?? sinceMs) <= sinceMs) this.#sendSignal(signal);
    });
  }

  #follow(order: Order): void {
    if (order.type === 'start') this.#start(order.command, order.env);
    else if (order.type === 'signal') this.#forward(order.signal);
    else if (order.type === 'extend') {
      const leftMs = Number(BigInt(order.atNs) - process.hrtime.bigint()) / 1e6;
      this.#deadlineMs = clock.now() + leftMs;
      this.#graceMs = order.graceMs;
      if (this.#child) this.#setTimers();
    } else {
      this.#killAtMs = Math.min(this.#killAtMs, clock.now() + order.graceMs);
      this.#setTimers();
      if (!this.#isLost) this.#forward('SIGTERM');
      this.#isLost = true;
    }
  }

  #start(command: readonly string[], env: NodeJS.ProcessEnv): void {
    // Check the deadline first, because we may have been suspended since the lock was acquired.
    if (clock.now() >= this.#deadlineMs - this.#graceMs) {
      this.#report({ isTooLate: true });
      return;
    }
    const invocation = invocationOf(command);
    if (!invocation) {
      this.#report({ error: 'ENOENT' });
      return;
    }
    this.#child = spawn(invocation.file, invocation.args, {
      stdio: 'inherit',
      env,
      windowsVerbatimArguments: invocation.isVerbatim,
      // Hide the console window that Windows opens for the command, since the supervisor has none.
      windowsHide: true,
    });
    this.#setTimers();
    this.#child.once('error', ({ code }: NodeJS.ErrnoException) => this.#report({ error: code }));
    this.#child.once('exit', (code, signal) => void this.#onExit({ code, signal }));
  }

  /**
   * After a signal, waits for the remaining processes too. A wrapper such as `npm run` exits
   * immediately, while the program that it started is still cleaning up.
   */
  async #onExit(result: Result): Promise<void> {
    if (result.signal === 'SIGTERM') this.#wasToldToEnd = true;
    const untilMs = this.#isLost ? this.#killAtMs : clock.now() + this.#graceMs;
    while (this.#wasToldToEnd && clock.now() < untilMs && hasOtherProcessesInSession(process.pid)) {
      await sleep(clock, MEMBERS_CHECK_MS);
    }
    this.#report(result);
  }

  #terminate(): void {
    if (this.#isLost) return;
    this.#isLost = true;
    // Don't let a late renewal postpone the kill, because a command that has stopped serving must
    // not keep its lock.
    this.#killAtMs = Math.min(this.#killAtMs, this.#deadlineMs);
    this.#sendSignal('SIGTERM');
  }

  #setTimers(): void {
    this.#cancelTimers();
    const killMs = Math.min(this.#deadlineMs, this.#killAtMs);
    const cancelTerm = clock.wakeAt(this.#deadlineMs - this.#graceMs, () => this.#terminate());
    const cancelKill = clock.wakeAt(killMs, () => this.#sendSignal('SIGKILL'));
    this.#cancelTimers = () => {
      cancelTerm();
      cancelKill();
    };
  }

  #report(result: Result): void {
    // The command may have left processes behind, and they must not keep running without the lock.
    const end = (): void => this.#sendSignal('SIGKILL');
    if (process.connected) process.send!({ ...result, isLost: this.#isLost }, end);
    else end();
  }

  #sendSignal(signal: NodeJS.Signals): void {
    if (NON_TERMINATING_SIGNALS.includes(signal)) {
      this.#child?.kill(signal);
      return;
    }
    this.#recordSignal(signal);
    if (process.platform !== 'win32') {
      signalSession(process.pid, signal);
      return;
    }
    if (this.#child) killTree(this.#child);
    if (signal === 'SIGKILL') process.exit();
  }
}
