import { expect, test, vi } from 'vitest';
import { setUp } from '../../../../test/support/clients.ts';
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
    body: 'the upload was not free in time\n',
  });
});

test('a client that was not awaited is refused at once', () => {
  expect(() => holdfastLocker(Promise.resolve() as never)).toThrow('await connect');
});
