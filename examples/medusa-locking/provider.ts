// A locking provider for Medusa. If an `execute` callback loses its lock, the database rejects its
// writes.
import type { Knex } from '@medusajs/framework/mikro-orm/knex';
import type { ILockingProvider, LoaderOptions } from '@medusajs/framework/types';
import { ModuleProvider, Modules } from '@medusajs/framework/utils';
import { type CanFollow, followQueries } from 'holdfast/follow';
import { createHoldfast, type Holdfast } from 'holdfast/postgres';

type Keys = string | string[];
type Args = { ownerId?: string | null; expire?: number; awaitQueue?: boolean };

let holdfast: Holdfast<unknown> & CanFollow;

async function open({ container }: LoaderOptions) {
  holdfast = await createHoldfast(container.resolve<Knex>('__pg_connection__'), {
    follow: followQueries(),
  });
}

class HoldfastLocking implements ILockingProvider {
  static identifier = 'holdfast';

  shutdown = () => holdfast.close({ drain: '10s' });

  execute<T>(keys: Keys, job: (signal: AbortSignal) => Promise<T>, { timeout = 5 } = {}) {
    return holdfast.follow(keys, ({ signal }) => job(signal), { waitTimeout: `${timeout}s` });
  }

  async acquire(keys: Keys, { ownerId, expire, awaitQueue }: Args = {}) {
    const terms = { owner: ownerId ?? '*', ttl: expire ? `${expire}s` : null };
    const waitTimeout = awaitQueue ? undefined : 0;
    await holdfast.locks.ownedLocks.acquire(keys, {
      ...terms,
      waitTimeout,
      reentrant: Boolean(ownerId),
    });
  }

  async release(keys: Keys, { ownerId }: Args = {}) {
    const releaseAs = (owner: string) => holdfast.locks.ownedLocks.release(keys, { owner });
    // In Medusa, anyone can release a lock that was acquired without an owner.
    return (await releaseAs(ownerId ?? '*')) || (Boolean(ownerId) && releaseAs('*'));
  }

  async releaseAll({ ownerId }: Args = {}) {
    for (const { name, owner } of await holdfast.locks.ownedLocks.list())
      if (!ownerId || owner === ownerId) await holdfast.locks.ownedLocks.release(name, { owner });
  }
}

export default ModuleProvider(Modules.LOCKING, { services: [HoldfastLocking], loaders: [open] });
