/** Waits for the signals that end a process. */
import { constants } from 'node:os';
import { systemClock } from '../base/node/system.ts';

/** Ctrl-C can arrive twice: a terminal sends it to the whole process group, and a parent process may forward it. */
const DUPLICATE_SIGNAL_MS = 300;

/** Resolves with the first signal, for a graceful shutdown. A second signal ends the process immediately. */
export function waitForStopSignal(): Promise<NodeJS.Signals> {
  return new Promise((resolve) => {
    let first: { readonly signal: NodeJS.Signals; readonly atMs: number } | undefined;
    const stop = (signal: NodeJS.Signals): void => {
      const atMs = systemClock.now();
      if (!first) {
        first = { signal, atMs };
        resolve(signal);
      } else if (signal !== first.signal || atMs - first.atMs > DUPLICATE_SIGNAL_MS)
        process.exit(1);
    };
    process.on('SIGTERM', stop);
    process.on('SIGINT', stop);
  });
}

/**
 * Returns the exit code of a command that a signal has interrupted. A shell stops its script at Ctrl-C only if the command was
 * ended by the signal, and not if it exits with 130. So SIGINT is raised again at the exit.
 */
export function exitBySignal(signal: NodeJS.Signals): number {
  if (signal === 'SIGINT') {
    process.once('exit', () => process.removeAllListeners(signal).kill(process.pid, signal));
  }
  return 128 + constants.signals[signal];
}
