/** One call of every kind, with limits, for clients whose engine may be unavailable. */
import type { Client } from '../../../../packages/holdfast/src/client/client.ts';
import type { WaitOptions } from '../../../../packages/holdfast/src/client/limits.ts';

export type Call = (client: Client, limits: WaitOptions) => Promise<unknown>;

const release = async (grant: Promise<{ release(): Promise<void> } | undefined>): Promise<void> =>
  (await grant)?.release();

export const CALLS: Readonly<Record<string, Call>> = {
  'lock.acquire': (hf, limits) => release(hf.lock('a').acquire(limits)),
  'lock.run': (hf, limits) => hf.lock('a').run(() => {}, limits),
  'locks.acquire': (hf, limits) => release(hf.locks(['a', 'b']).acquire(limits)),
  'readWriteLock.read': (hf, limits) => hf.readWriteLock('a').read(() => {}, limits),
  'readWriteLock.write': (hf, limits) => hf.readWriteLock('a').write(() => {}, limits),
  'semaphore.acquire': (hf, limits) => release(hf.semaphore('a', 2).acquire(limits)),
  'election.campaign': (hf, limits) => release(hf.election('e').campaign(limits)),
  'election.leader': (hf, limits) => hf.election('e').leader(limits),
  'group.join': (hf, limits) => release(hf.group('g').join(limits)),
  'group.members': (hf, limits) => hf.group('g').members(limits),
  'counter.add': (hf, limits) => hf.counter('c').add(1, limits),
  'counter.get': (hf, limits) => hf.counter('c').get(limits),
  'stock.share': async (hf, limits) => {
    const stock = hf.stock('s');
    await stock.release(await stock.share(0, limits));
  },
  'stock.inspect': (hf, limits) => hf.stock('s').inspect(limits),
  'unique.claim': (hf, limits) =>
    hf
      .unique('o')
      .claim(hf.identity.holder, limits)
      .then(() => hf.unique('o').release(hf.identity.holder, limits)),
  'unique.owner': (hf, limits) => hf.unique('o').owner(limits),
  'cell.update': (hf, limits) => hf.cell('x').update(() => 'x', limits),
  transact: (hf, limits) => hf.transact((transaction) => transaction.put('y', 'y'), limits),
  'barrier.hold': (hf, limits) => hf.barrier('b').hold(limits),
  'barrier.release': (hf, limits) => hf.barrier('b').release(limits),
  'barrier.wait': (hf, limits) => hf.barrier('open').wait(limits),
};

/** Calls without limits of their own. They end after 2 s at the latest. */
export const TRIES: Readonly<Record<string, Call>> = {
  'lock.tryAcquire': (hf) => release(hf.lock('a').tryAcquire()),
  'locks.tryAcquire': (hf) => release(hf.locks(['a', 'b']).tryAcquire()),
  'semaphore.tryAcquire': (hf) => release(hf.semaphore('a', 2).tryAcquire()),
};
