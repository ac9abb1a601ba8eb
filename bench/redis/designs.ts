/** The Redis lock libraries to compare. All use a 10-second TTL and wait indefinitely. */
import { Redis } from 'ioredis';
import { Mutex } from 'redis-semaphore';
import { realRedlock } from '#support/real-redlock.ts';
import Adapter, { type Settings } from '../../packages/holdfast/src/integrations/redlock/index.ts';
import { holdfast, type Locks, runWith, serveLoads } from '../support/lock-client.ts';

export const PROGRAM: string = import.meta.url;
const TTL_MS = 10_000;

const DESIGNS = {
  holdfast,
  redlock: redlock(realRedlock.default),
  'redlock, 5 ms': redlock(realRedlock.default, { retryDelay: 5, retryJitter: 2 }),
  'redis-semaphore': semaphore,
  'holdfast/redlock': redlock(Adapter),
};
export type Design = keyof typeof DESIGNS;

function redlock(Redlock: typeof Adapter, settings?: Partial<Settings>) {
  return async (url: string): Promise<Locks> => {
    const locks = new Redlock([new Redis(url)], { retryCount: -1, ...settings });
    return {
      run: runWith(async (name) => {
        const lock = await locks.acquire([name], TTL_MS);
        return () => lock.release();
      }),
      close: () => locks.quit(),
    };
  };
}

async function semaphore(url: string): Promise<Locks> {
  const client = new Redis(url);
  return {
    run: runWith(async (name) => {
      const mutex = new Mutex(client, name, { lockTimeout: TTL_MS, acquireTimeout: Infinity });
      await mutex.acquire();
      return () => mutex.release();
    }),
    close: async () => client.disconnect(),
  };
}

if (process.argv[1] === import.meta.filename) serveLoads(DESIGNS);
