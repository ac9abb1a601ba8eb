import { expect, test, vi } from 'vitest';
import { setUp } from '../../../../test/support/clients.ts';
import { failWith, onMethod } from '../testing/verdicts.ts';
import { holdfastLocker } from './tus.ts';

const { signal } = new AbortController();

test('a request is cancelled when its lock is lost, but not when it unlocks', async () => {
  const { hf, other, pass } = await setUp();
  const [lock, cancel] = [holdfastLocker(hf).newLock('a'), vi.fn()];
  await lock.lock(signal, cancel);
  await lock.unlock();
  await pass();
  expect(cancel).not.toHaveBeenCalled();
  await lock.lock(signal, cancel);
  await other.lock('tus/a').forceRelease({ reason: 'a test' });
  await pass();
  expect(cancel).toHaveBeenCalledOnce();
});

test('a request that waits too long gets a response that does not name the holder', async () => {
  const { hf, other, finish } = await setUp();
  await other.lock('tus/a').acquire();
  const waiting = holdfastLocker(hf, { wait: '5s' })
    .newLock('a')
    .lock(signal, () => {});
  await expect(finish(waiting, 6_000)).rejects.toMatchObject({
    status_code: 500,
    body: 'the upload could not be locked\n',
  });
});

test('a client that was not awaited is refused at once', () => {
  expect(() => holdfastLocker(Promise.resolve() as never)).toThrow('await connect');
});

test('an engine that does not show waiters is refused at once', async () => {
  const { hf } = await setUp();
  Object.assign(hf.context.engine.properties, { hasHiddenWaiters: true });
  expect(() => holdfastLocker(hf)).toThrow('does not show waiters');
});

test('a request that cannot watch for waiters goes on until its lock is lost', async () => {
  const { hf, other, link, logged, pass } = await setUp();
  const cancel = vi.fn();
  link.inject(onMethod('followHolders', failWith('permission-denied')));
  await holdfastLocker(hf).newLock('a').lock(signal, cancel);
  await pass(1_000);
  expect(cancel).not.toHaveBeenCalled();
  expect(logged.join()).toContain('cannot give way');
  await other.lock('tus/a').forceRelease({ reason: 'a test' });
  await pass();
  expect(cancel).toHaveBeenCalledOnce();
});

test('the response does not contain the error of the engine', async () => {
  const { hf, link, finish } = await setUp();
  link.inject(onMethod('apply', failWith('unavailable')));
  const locking = holdfastLocker(hf)
    .newLock('a')
    .lock(signal, () => {});
  await expect(finish(locking)).rejects.toMatchObject({
    code: 'unavailable',
    body: 'the upload could not be locked\n',
  });
});
