// A locking provider for Medusa. The database refuses the writes of a job under `execute` that has lost its lock.
import type { Knex } from '@medusajs/framework/mikro-orm/knex';
import type { ILockingProvider, LoaderOptions } from '@medusajs/framework/types';
import { ModuleProvider, Modules } from '@medusajs/framework/utils';
import { type CanFollow, followQueries } from 'holdfast/follow';
import { type DatabaseGuard, guardPostgres } from 'holdfast/guard/postgres';

type Keys = string | string[];
type Args = { ownerId?: string | null; expire?: number; awaitQueue?: boolean };

let db: DatabaseGuard<unknown> & CanFollow;

async function open({ container }: LoaderOptions) {
  db = await guardPostgres(container.resolve<Knex>('__pg_connection__'), {
    follow: followQueries(),
  });
}

class HoldfastLocking implements ILockingProvider {
  static identifier = 'holdfast';

  shutdown = () => db.close({ drain: '10s' });

  execute<T>(keys: Keys, job: (signal: AbortSignal) => Promise<T>, { timeout = 5 } = {}) {
    return db.follow(keys, ({ signal }) => job(signal), { wait: `${timeout}s` });
  }

  async acquire(keys: Keys, { ownerId, expire, awaitQueue }: Args = {}) {
    const terms = { owner: ownerId ?? '*', ttl: expire ? `${expire}s` : null };
    const wait = awaitQueue ? undefined : 0;
    await db.locks.ownedLocks.acquire(keys, { ...terms, wait, reentrant: Boolean(ownerId) });
  }

  async release(keys: Keys, { ownerId }: Args = {}) {
    const releaseAs = (owner: string) => db.locks.ownedLocks.release(keys, { owner });
    // Medusa lets any owner release a lock that has none.
    return (await releaseAs(ownerId ?? '*')) || (Boolean(ownerId) && releaseAs('*'));
  }

  async releaseAll({ ownerId }: Args = {}) {
    for (const { name, owner } of await db.locks.ownedLocks.list())
      if (!ownerId || owner === ownerId) await db.locks.ownedLocks.release(name, { owner });
  }
}

export default ModuleProvider(Modules.LOCKING, { services: [HoldfastLocking], loaders: [open] });
