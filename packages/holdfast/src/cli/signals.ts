/** Handles the signals that terminate a process. */
import { constants } from 'node:os';
import { systemClock } from '../base/node/system.ts';

/** Ctrl-C can arrive twice: a terminal sends it to the whole process group, and a parent process may forward it. */
const DUPLICATE_SIGNAL_MS = 300;

/**
 * Resolves on the first signal, so that the caller can shut down gracefully. A second signal exits
 * immediately.
 */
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
 * Returns the exit code for a command that was interrupted by a signal. For SIGINT, it also
 * re-raises the signal on exit, because a shell only stops its script on Ctrl-C if the signal
 * killed the command. Exiting with 130 isn't enough.
 */
export function exitBySignal(signal: NodeJS.Signals): number {
  if (signal === 'SIGINT') {
    process.once('exit', () => process.removeAllListeners(signal).kill(process.pid, signal));
  }
  return 128 + constants.signals[signal];
}
