/** Runs a development tool from node_modules. Its output is shown only if it fails. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';

const TOOL_MS_MAX = 300_000;

const OUTPUT_BYTES_MAX = 2 ** 26;

/** Resolves to the tool's output if it fails, or `undefined` on success. */
export function tool(name, ...args) {
  const options = {
    maxBuffer: OUTPUT_BYTES_MAX,
    env: { ...process.env, NO_COLOR: '1', FORCE_COLOR: '0' },
    timeout: TOOL_MS_MAX,
    shell: process.platform === 'win32',
  };
  return new Promise((resolve) => {
    const done = (error, stdout, stderr) =>
      resolve(error ? `${stdout}${stderr || error.message}` : undefined);
    execFile(join('node_modules', '.bin', name), args, options, done).stdin.end();
  });
}
