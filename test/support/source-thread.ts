/** Runs code in a thread that can import our TypeScript sources. */
import { pathToFileURL } from 'node:url';
import { Worker, type WorkerOptions } from 'node:worker_threads';

/**
 * Runs a string of code in a worker thread, and settles when it finishes. The code can use
 * `source`, which is the module at `path`, and `data`.
 */
export function inThread(
  path: string,
  body: string,
  data: Readonly<Record<string, unknown>>,
  options: WorkerOptions = {},
): Promise<void> {
  const program = `
    const { loader, module, data } = require('node:worker_threads').workerData;
    import(loader).then(async () => {
      const source = await import(module);
      ${body}
    });
  `;
  const loader = new URL('../../scripts/typescript.mjs', import.meta.url).href;
  const workerData = { loader, module: pathToFileURL(path).href, data };
  const thread = new Worker(program, { ...options, eval: true, workerData });
  return new Promise((resolve, reject) => {
    thread.once('error', reject);
    thread.once('exit', () => resolve());
  });
}
