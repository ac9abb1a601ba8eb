/** Reads who holds the demo's lock and who leads its election, for the top of the page. */
import type { LockClient } from 'holdfast';
import type { LockState } from './protocol.ts';
import { ELECTION, SEAT_LOCK } from './settings.ts';

const LOCKS = [
  { name: ELECTION, title: 'Email leader' },
  { name: SEAT_LOCK, title: 'Lock on seat 7' },
] as const;

/** Returns an empty list if the database doesn't respond, so that the page can still say why. */
export function listLocks(locks: Pick<LockClient, 'inspect'>): Promise<LockState[]> {
  const read = async ({ name, title }: (typeof LOCKS)[number]): Promise<LockState> => {
    const { holder, waiters } = await locks.inspect(name, { waitTimeout: '2s' });
    return {
      title,
      holder: holder && { name: holder.holder!, token: holder.token },
      waiters: waiters.map((waiter) => waiter.holder!),
    };
  };
  return Promise.all(LOCKS.map(read)).catch(() => []);
}
