/** Runs this repository's TypeScript files in child processes, without a build step. */
import { spawn } from 'node:child_process';

/** The flags that let Node.js import our sources. */
export const SOURCE_FLAGS = [
  '--conditions=holdfast/source',
  '--import',
  new URL('./typescript.mjs', import.meta.url).href,
];

export function runSource(file, args = []) {
  return runNode([...SOURCE_FLAGS, file, ...args]);
}

/** Runs Node.js in the current terminal, forwards signals, and resolves to the exit code. */
export function runNode(args) {
  const child = spawn(process.execPath, args, { stdio: 'inherit' });
  // Without a listener, a signal would kill this process and orphan the child.
  const forward = (signal) => child.kill(signal);
  process.on('SIGINT', forward).on('SIGTERM', forward);
  return new Promise((resolve) => {
    child.on('error', (error) => {
      console.error(error.message);
      resolve(1);
    });
    child.on('exit', (code, signal) => resolve(signal ? 1 : (code ?? 1)));
  });
}
