/** One call of each kind, bounded by a timeout or signal, for clients whose backend may be down. */
import type { LockClient } from '../../../../packages/holdfast/src/client/client.ts';
import type { WaitOptions } from '../../../../packages/holdfast/src/client/limits.ts';

export type ClientCall = (client: LockClient, limits: WaitOptions) => Promise<unknown>;

const release = async (grant: Promise<{ release(): Promise<void> } | undefined>): Promise<void> =>
  (await grant)?.release();

export const CALLS: Readonly<Record<string, ClientCall>> = {
  'lock.acquire': (locks, limits) => release(locks.acquire('a', limits)),
  'lock.run': (locks, limits) => locks.withLock('a', () => {}, limits),
  'locks.acquire': (locks, limits) => release(locks.acquire(['a', 'b'], limits)),
  'readWriteLock.read': (locks, limits) => locks.readWriteLock('a').withReadLock(() => {}, limits),
  'readWriteLock.write': (locks, limits) =>
    locks.readWriteLock('a').withWriteLock(() => {}, limits),
  'semaphore.acquire': (locks, limits) => release(locks.semaphore('a', 2).acquire(limits)),
  'election.campaign': (locks, limits) => release(locks.election('e').campaign(limits)),
  'election.leader': (locks, limits) => locks.election('e').leader(limits),
  'group.join': (locks, limits) => release(locks.group('g').join(limits)),
  'group.members': (locks, limits) => locks.group('g').members(limits),
  'counter.add': (locks, limits) => locks.counter('c').add(1, limits),
  'counter.get': (locks, limits) => locks.counter('c').get(limits),
  'stock.share': async (locks, limits) => {
    const stock = locks.stock('s');
    await stock.release(await stock.share(0, limits));
  },
  'stock.inspect': (locks, limits) => locks.stock('s').inspect(limits),
  'unique.claim': (locks, limits) =>
    locks
      .unique('o')
      .claim(locks.identity.holder, limits)
      .then(() => locks.unique('o').release(locks.identity.holder, limits)),
  'unique.owner': (locks, limits) => locks.unique('o').owner(limits),
  'cell.update': (locks, limits) => locks.cell('x').update(() => 'x', limits),
  transact: (locks, limits) => locks.transact((transaction) => transaction.put('y', 'y'), limits),
  'barrier.hold': (locks, limits) => locks.barrier('b').hold(limits),
  'barrier.release': (locks, limits) => locks.barrier('b').release(limits),
  'barrier.wait': (locks, limits) => locks.barrier('open').wait(limits),
};

/** Calls that don't take a timeout. They must give up by themselves within 2 s. */
export const TRY_CALLS: Readonly<Record<string, ClientCall>> = {
  'lock.tryAcquire': (locks) => release(locks.tryAcquire('a')),
  'locks.tryAcquire': (locks) => release(locks.tryAcquire(['a', 'b'])),
  'semaphore.tryAcquire': (locks) => release(locks.semaphore('a', 2).tryAcquire()),
};
