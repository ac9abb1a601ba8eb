/** A store for verrou, on locks by name and owner. */
import { E_LOCK_NOT_OWNED } from '@verrou/core';
import type { Client } from '../client/client.ts';
import { ownerOf } from '../client/recipes/owned/holds.ts';
import { HoldfastError } from '../model/errors.ts';
import { checkPeer } from '../peer.ts';
import { checkClient } from './check-client.ts';
import { escapeName } from './names.ts';

/** The `LockStore` of verrou. @beta */
export interface VerrouStore {
  save(key: string, owner: string, ttlMs: number | null): Promise<boolean>;
  extend(key: string, owner: string, ttlMs: number): Promise<void>;
  delete(key: string, owner: string): Promise<void>;
  forceDelete(key: string): Promise<void>;
  exists(key: string): Promise<boolean>;
}

/** verrou cannot cancel a call, so each has a limit. */
const LIMITS = { wait: '10s' } as const;

/** Returns a value for the option `driver` of a store. A key names the same lock as in `hf.lock(key)`. @beta */
export function holdfastStore(hf: Client): { factory(): VerrouStore } {
  checkPeer('@verrou/core');
  checkClient(hf);
  const { ownedLocks } = hf;
  const release = (key: string, owner: string) =>
    ownedLocks.release(escapeName(key), { ...LIMITS, owner });
  const readHolder = async (key: string) => (await hf.lock(escapeName(key)).inspect(LIMITS)).holder;
  const store: VerrouStore = {
    async save(key, owner, ttlMs) {
      const ttl = typeof ttlMs === 'number' ? `${ttlMs}ms` : null;
      try {
        await ownedLocks.acquire(escapeName(key), { owner, ttl, wait: 0 });
        return true;
      } catch (error) {
        if (HoldfastError.is(error, 'not-acquired')) return false;
        throw error;
      }
    },
    async extend(key, owner, ttlMs) {
      try {
        await ownedLocks.renew(escapeName(key), { ...LIMITS, owner, ttl: `${ttlMs}ms` });
      } catch (error) {
        throw HoldfastError.is(error, 'grant-lost') ? new E_LOCK_NOT_OWNED() : error;
      }
    },
    async delete(key, owner) {
      if (!(await release(key, owner))) throw new E_LOCK_NOT_OWNED();
    },
    async forceDelete(key) {
      const holder = await readHolder(key);
      const owner = ownerOf(holder);
      if (owner !== undefined) await release(key, owner);
      else if (holder)
        await hf.lock(escapeName(key)).forceRelease({ ...LIMITS, reason: 'through verrou' });
    },
    exists: async (key) => (await readHolder(key)) !== undefined,
  };
  return { factory: () => store };
}
