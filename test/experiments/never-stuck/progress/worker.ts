/**
 * A process that gets frozen, killed, or flooded with calls. Its first message says that it's
 * ready.
 */
import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import type { Batch } from '../../../../packages/holdfast/src/backend/contract.ts';
import { connect, type LockClient } from '../../../../packages/holdfast/src/client/client.ts';

const [role = '', url, name = '', options = '', ...rest] = process.argv.slice(2);
const open = (ttl: string): Promise<LockClient> =>
  connect(url, { ttl: Number(ttl), log: () => {}, ...JSON.parse(options) });
const send = (message: string): unknown => process.send!(message);
process.on('disconnect', () => process.exit());

const ROLES: Readonly<Record<string, (...args: string[]) => Promise<unknown>>> = {
  /**
   * Gets frozen while one client holds the lock and another is idle. After the process resumes,
   * each client gets one attempt at an uncontended lock.
   */
  async frozen(ttl) {
    const clients = [await open(ttl), await open(ttl)] as const;
    const grant = await clients[0].acquire(name);
    await clients[1].withLock(`${name}-idle`, () => pause(300));
    send('ready');
    await once(process, 'message');
    const tries = clients.map((client, at) => client.tryWithLock(`${name}-${at}`, () => {}));
    const ran = await Promise.all(tries.map((one) => one.then(({ ran }) => ran, String)));
    send(`${grant.held ? 'held' : 'lost'} ${ran.join(' ')}`);
  },

  /** Requests the lock on the first message, and is frozen from outside before it gets a response. */
  async interrupted(ttl) {
    const client = await open(ttl);
    send('ready');
    await once(process, 'message');
    await client.withLock(name, () => send('held'));
  },

  /** Stops at a step such as `after request`, and waits there to be killed. */
  async killed(ttl, step) {
    const client = await open(ttl);
    const reach = async (point: string): Promise<void> => {
      if (point === step) await new Promise(() => send(point));
    };
    for (const method of ['open', 'apply', 'renew'] as const) {
      const call = client.backend[method].bind(client.backend) as (...args: unknown[]) => unknown;
      const stopping = async (...args: unknown[]): Promise<unknown> => {
        const what = method === 'apply' ? (args[0] as Batch).operations[0]!.type : method;
        await reach(`before ${what}`);
        const response = await call(...args);
        await reach(`after ${what}`);
        return response;
      };
      Object.assign(client.backend, { [method]: stopping });
    }
    await client.withLock(name, () => pause(step.endsWith('renew') ? Number(ttl) : 0));
  },

  /** Queues many calls for one lock, while holding a second lock that must not be lost. */
  async crowd(ttl, count) {
    const client = await open(ttl);
    const other = await client.acquire(`${name}-other`);
    const calls: Promise<unknown>[] = [];
    while (calls.length < Number(count)) {
      for (let i = 0; i < 1_000; i++) calls.push(client.acquire(name));
      // Operations are applied in order, so once this call returns, all earlier ones are queued.
      await client.withLock(`${name}-last`, () => {});
    }
    // Give the last waiters time to report that they've been waiting for a long time.
    await pause(2_500);
    send('ready');
    await Promise.race(calls);
    send(other.held ? 'held' : 'lost');
  },
};

await ROLES[role]!(...rest);
