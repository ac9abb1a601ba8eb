/**
 * Runs the command of `holdfast run`, and ends it before another process can get its lock. This is a process of its own,
 * so that it works while the process that renews the lock is stopped, blocked or killed.
 *
 * The supervisor leads a POSIX session and a process group (see setsid(2)), in which it starts the command. At the
 * deadline of the lock, it kills all processes of that session, including itself. Without Linux's `/proc`, it kills only
 * its process group. Windows has no signals: there, each of them kills the command and its descendants at once.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { sleep } from '../../base/clock.ts';
import { systemClock as clock } from '../../base/node/system.ts';
import { invalidArgument } from '../../model/errors.ts';
import { hasOtherProcessesInSession, signalSession } from './process-groups.ts';
import { type Invocation, windowsInvocation } from './windows-command.ts';
import { killTree } from './windows-processes.ts';

/** The messages of the process that renews the lock. */
export type Order =
  | { readonly type: 'start'; readonly command: readonly string[]; readonly env: NodeJS.ProcessEnv }
  /** The deadline is now `atNs`, on the clock of `process.hrtime`, which the processes of a machine share. */
  | { readonly type: 'extend'; readonly atNs: string; readonly graceMs: number }
  /** The lock is lost: SIGTERM now, and SIGKILL after `graceMs` or at the deadline. */
  | { readonly type: 'end'; readonly graceMs: number }
  | { readonly type: 'signal'; readonly signal: NodeJS.Signals };

/** How the command ended. */
export interface Result {
  readonly code?: number | null | undefined;
  readonly signal?: NodeJS.Signals | null | undefined;
  /** Set if the command did not start. */
  readonly error?: string | undefined;
  /** The deadline had passed before the command could start. */
  readonly isTooLate?: boolean;
  /** The command was told to end, because the lock was lost or about to be. */
  readonly isLost?: boolean;
}

/** The signals that `holdfast run` passes on to the command. */
export const FORWARDED: readonly NodeJS.Signals[] =
  process.platform === 'win32'
    ? ['SIGINT', 'SIGTERM', 'SIGHUP']
    : ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT', 'SIGUSR1', 'SIGUSR2'];

/**
 * Signals that need not mean termination: they may ask for a reload, for example. Only the command gets them, not its
 * children. On Windows, SIGHUP means that the console was closed.
 */
export const NON_TERMINATING_SIGNALS: readonly NodeJS.Signals[] =
  process.platform === 'win32' ? [] : ['SIGHUP', 'SIGUSR1', 'SIGUSR2'];
const MEMBERS_CHECK_MS = 50;
/**
 * Forwarding is delayed, because systemd signals the processes of a unit one after another. Its signal may arrive just
 * after the parent's order. Without the delay, the command would get the signal twice.
 */
const FORWARD_DELAY_MS = 50;
/**
 * A repeated signal within this time counts as the same request. Many programs abort their clean-up at a second signal.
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
  /** The time of SIGKILL after SIGTERM, unless the deadline comes first. */
  #killAtMs = Number.POSITIVE_INFINITY;
  #isLost = false;
  #wasToldToEnd = false;
  /** When the group last got each terminating signal, from this process or from another one. */
  readonly #signalledAtMs = new Map<NodeJS.Signals, number>();
  #cancelTimers = (): void => {};

  run(): Promise<number> {
    if (!process.connected) throw invalidArgument('only `holdfast run` starts this process');
    // The supervisor assumes that each signal it gets has also reached the command. The title hides it from
    // `pkill -f holdfast` and `killall node`, which would signal the supervisor but not the command.
    process.title = 'lock-supervisor';
    // Signals to the group also reach this process, because it is a member.
    for (const signal of FORWARDED) process.on(signal, () => this.#recordSignal(signal));
    process.on('message', (order: Order) => this.#follow(order));
    // The process that renews the lock was killed.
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

  /** Passes a signal on. Drops a terminating signal if the group gets it at about the same time. */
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
    // The supervisor or its parent may have been suspended since the lock was acquired.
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
      // The supervisor has no console, so Windows opens a new one for the command.
      windowsHide: true,
    });
    this.#setTimers();
    this.#child.once('error', ({ code }: NodeJS.ErrnoException) => this.#report({ error: code }));
    this.#child.once('exit', (code, signal) => void this.#onExit({ code, signal }));
  }

  /**
   * Waits for the other processes after a signal. A script or `npm run` exits immediately, while the program that it
   * started still cleans up.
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
    // A late renewal cannot postpone the kill: a command that has stopped serving must not keep its lock.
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
    // The command may have left processes behind, which must not work without the lock.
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
