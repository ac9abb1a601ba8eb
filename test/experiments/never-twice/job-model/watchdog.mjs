/**
 * Kills the process if its event loop stays blocked. The model's own timeouts can't fire in that
 * case, so the process would hang forever.
 */
import { writeSync } from 'node:fs';
import { parentPort } from 'node:worker_threads';

const BLOCKED_MS_MAX = 120_000;

let timer;
parentPort.on('message', (sequence) => {
  clearTimeout(timer);
  timer = setTimeout(() => {
    writeSync(2, `The event loop is blocked. To replay the sequence, pass ${sequence}\n`);
    process.kill(process.pid, 'SIGKILL');
  }, BLOCKED_MS_MAX);
});
