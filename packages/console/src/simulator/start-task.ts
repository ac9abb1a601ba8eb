/** Starts simulations in workers. */
import { signal } from '@preact/signals';
import type { Tasks } from './worker.ts';

/** Why the last simulation failed, or an empty string if it didn't. */
export const taskError = signal('');

/** Runs a task in a new web worker, and returns a function that stops it. */
export function startTask<Name extends keyof Tasks>(
  name: Name,
  input: Tasks[Name][0],
  onResult: (result: Tasks[Name][1]) => void,
): () => void {
  taskError.value = '';
  try {
    const worker = new Worker('worker.js');
    worker.onmessage = ({ data }) => onResult(data);
    worker.onerror = ({ message }) => {
      taskError.value = `The simulation failed: ${message}`;
    };
    worker.postMessage({ name, input });
    return () => worker.terminate();
  } catch {
    taskError.value =
      "The simulator can't run from a local file. Open this page through a web server.";
    return () => {};
  }
}
