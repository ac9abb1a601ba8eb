/** Runs code in a thread that can import our TypeScript sources. */
import { pathToFileURL } from 'node:url';
import { Worker, type WorkerOptions } from 'node:worker_threads';

/**
 * Runs `work` as the body of a function with the parameters `source`, the module at `path`, and
 * `data`. Settles like that function.
 */
export function inThread(
  path: string,
  work: string,
  data: Readonly<Record<string, unknown>>,
  options: WorkerOptions = {},
): Promise<void> {
  const program = `
    const { loader, module, data } = require('node:worker_threads').workerData;
    import(loader).then(async () => {
      const source = await import(module);
      ${work}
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
