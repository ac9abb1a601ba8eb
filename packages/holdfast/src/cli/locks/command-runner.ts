/** Runs a command under a lock, forwards signals to it, and reports its exit code. */
import { constants } from 'node:os';
import { onAbort } from '../../base/abort.ts';
import type { Grant } from '../../client/grant.ts';
import { EXIT } from '../exit-codes.ts';
import { printMessage } from '../output.ts';
import { checkArguments, describeStartError } from '../run/start-problem.ts';
import { type SupervisedCommand, superviseCommand } from '../run/supervised-command.ts';
import { FORWARDED, NON_TERMINATING_SIGNALS, type Result } from '../run/supervisor.ts';
import { exitBySignal } from '../signals.ts';

export class CommandRunner implements Disposable {
  readonly #command: readonly string[];
  readonly #stopping = new AbortController();
  #signal: NodeJS.Signals | undefined;
  #result: Result | undefined;
  #running: SupervisedCommand | undefined;

  readonly #forward = (signal: NodeJS.Signals): void => {
    this.#running?.signal(signal);
    if (this.#running && NON_TERMINATING_SIGNALS.includes(signal)) return;
    this.#signal ??= signal;
    this.#stopping.abort();
  };

  /**
   * Throws if `checkArguments` rejects the command, so that we don't acquire a lock for a command
   * that can't run.
   */
  constructor(command: readonly string[]) {
    checkArguments(command);
    this.#command = command;
    for (const signal of FORWARDED) process.on(signal, this.#forward);
  }

  [Symbol.dispose](): void {
    for (const signal of FORWARDED) process.off(signal, this.#forward);
    if (this.#signal === 'SIGINT' && this.exitCode === 128 + constants.signals.SIGINT) {
      exitBySignal('SIGINT');
    }
  }

  /**
   * Aborts when this process receives a terminating signal, which is also forwarded to the command.
   */
  get stopping(): AbortSignal {
    return this.#stopping.signal;
  }

  /**
   * The exit code for this process, or `undefined` if the command never started and no signal has
   * arrived.
   */
  get exitCode(): number | undefined {
    if (this.#result) return exitCodeOf(this.#result);
    return this.#signal && 128 + constants.signals[this.#signal];
  }

  /** Forgets the last result, so that the command can run again. */
  clear(): void {
    this.#result = undefined;
  }

  /**
   * Resolves to false when the lock is released or lost, or to true if a terminating signal arrives
   * first.
   */
  wait(grant: Grant): Promise<boolean> {
    return new Promise((resolve) => {
      if (this.stopping.aborted) resolve(true);
      onAbort(this.stopping, () => resolve(true));
      grant.onEnd(() => resolve(false));
    });
  }

  /**
   * Runs the command, and resolves once it and all its child processes have exited. Returns false
   * if the command was terminated because the lock was lost. If the lock was lost before the
   * command could start, `exitCode` stays unset.
   */
  async run(grant: Grant, env: NodeJS.ProcessEnv = {}): Promise<boolean> {
    // A signal arrived just after the lock was acquired.
    if (this.stopping.aborted) return false;
    this.#running = superviseCommand(grant, this.#command, { program: process.argv[1]!, env });
    const result = await this.#running.ended;
    this.#running = undefined;
    if (result.isTooLate) return false;
    this.#result = result;
    if (result.error) {
      const [program = ''] = this.#command;
      printMessage(`holdfast: ${program} ${describeStartError(program, result.error)}.`);
    }
    return !result.isLost;
  }
}

function exitCodeOf({ code, signal, error, isLost }: Result): number {
  if (error) return error === 'ENOENT' ? EXIT.notFound : EXIT.cannotStart;
  if (isLost) return EXIT.lost;
  return signal ? 128 + constants.signals[signal] : (code ?? 1);
}
