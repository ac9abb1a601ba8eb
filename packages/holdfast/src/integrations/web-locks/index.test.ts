/** Tests the Web Locks API adapter. */

import { expect, test } from 'vitest';
import { NEVER_ARRIVES, setUp } from '#support/clients.ts';
import { temporaryDirectory } from '#support/directory.ts';
import { inThread } from '#support/source-thread.ts';
import { connect } from '../../client/client.ts';
import { webLocks } from './index.ts';

const forEver = () => new Promise(() => {});
const { signal } = new AbortController();

test.each([
  ['a', { mode: 'read' }, 'TypeError'],
  ['a', { signal: {} }, 'TypeError'],
  ['-a', {}, 'NotSupportedError'],
  ['a', { steal: true, mode: 'shared' }, 'NotSupportedError'],
  ['a', { steal: true, signal }, 'NotSupportedError'],
  ['a', { signal: AbortSignal.abort() }, 'AbortError'],
])('a request for "%s" with %j rejects with a %s', async (lock, options, name) => {
  const { locks } = await setUp();
  await expect(webLocks(locks).request(lock, options as never, () => {})).rejects.toMatchObject({
    name,
  });
});

test('when several requests steal a lock, the last one gets it and the earlier ones reject', async () => {
  const { locks, finish, queues } = await setUp();
  const { request } = webLocks(locks);
  const losers = [false, true, true].map((steal) =>
    request('a', { steal }, forEver).catch((error) => error.name),
  );
  expect(
    await finish(
      request('a', { steal: true }, () => 'last'),
      0,
    ),
  ).toBe('last');
  expect(await Promise.all(losers)).toEqual(['AbortError', 'AbortError', 'AbortError']);
  expect(await queues()).toEqual([]);
});

test('a callback that throws releases the lock', async () => {
  const { locks, queues } = await setUp();
  await expect(webLocks(locks).request('a', () => JSON.parse('{'))).rejects.toThrow(SyntaxError);
  expect(await queues()).toEqual([]);
});

test('a request rejects if its lock has expired during the callback', async () => {
  const { locks, clock } = await setUp();
  await expect(webLocks(locks).request('a', () => clock.skip(15_000))).rejects.toMatchObject({
    code: 'lock-lost',
    outcome: 'unknown',
  });
});

test('a query shows only the locks of its namespace', async () => {
  const { locks: lockClient, other } = await setUp({ namespace: 'shop/' });
  await Promise.all([other.acquire('b'), lockClient.group('c').join()]);
  const locks = webLocks(lockClient);
  expect(await locks.request('a', locks.query)).toEqual({
    held: [{ name: 'a', mode: 'exclusive', clientId: 'locks' }],
    pending: [],
  });
});

test("`query` times out if the backend doesn't respond, even while a `request` is pending", async () => {
  const { locks, link, finish } = await setUp();
  const { request, query } = webLocks(locks);
  link.inject(() => NEVER_ARRIVES);
  await expect(finish(query(), 10_000)).rejects.toMatchObject({ code: 'unavailable' });
  request('a', () => {}).catch(() => {});
  await expect(finish(query(), 10_000)).rejects.toMatchObject({ code: 'unavailable' });
});

test('a worker thread has its own clientId', async () => {
  const directory = temporaryDirectory();
  await using locks = await connect(directory);
  const work = `
    const locks = await (await import('holdfast')).connect(data.directory);
    const manager = source.webLocks(locks);
    const { held } = await manager.request('b', () => manager.query());
    await locks.close();
    require('node:assert').equal(new Set(held.map(({ clientId }) => clientId)).size, 2);`;
  await webLocks(locks).request('a', () =>
    inThread(`${import.meta.dirname}/index.ts`, work, { directory }),
  );
});
