/** Tests how a view catches up, fails, and closes. */
import { expect, it, vi } from 'vitest';
import { beginEpoch, NEVER_ARRIVES, setUp } from '#support/clients.ts';
import { untilCollected } from '#support/garbage.ts';
import { failWith } from '../../testing/verdicts.ts';
import { Reader } from '../reader.ts';

it("a view lists its namespace's keys in byte order, regardless of the order they were written in", async () => {
  const { locks, other } = await setUp({ namespace: 'app/' });
  const [own, all] = [locks.view('k/'), other.view('')];
  for (const key of ['k/\u{1f600}', 'k/\ufffd', 'k/a']) await locks.cell(key).compareAndSet(0, '');
  await Promise.all([own.refresh(), own.refresh(), all.refresh()]);
  expect(own.entries().map(({ key }) => key)).toEqual(['k/a', 'k/\ufffd', 'k/\u{1f600}']);
  expect(all.get('app/k/a')).toBeDefined();
});

it('a view reads the records again in a new epoch', async () => {
  const { locks, backend, tables, finish } = await setUp();
  await locks.cell('a').compareAndSet(0, 'lost');
  const changes = locks.view('').changes();
  expect((await changes.next()).value!.size).toBe(1);
  tables.deleteRecord('a');
  await beginEpoch(backend);
  expect((await finish(changes.next())).value!.size).toBe(0);
});

it('closing a view rejects waiting calls, and ends a loop over its changes without an error', async () => {
  const { locks, link } = await setUp();
  link.inject(() => NEVER_ARRIVES);
  const view = locks.view('k/');
  const [waiting, next] = [view.ready(), view.changes().next()];
  await view.close();
  await expect(waiting).rejects.toMatchObject({ code: 'closed' });
  expect((await next).done).toBe(true);
});

it("a view doesn't serve stale data after its update stream fails", async () => {
  const { locks, link } = await setUp();
  const view = locks.view('k/');
  const stop = new AbortController();
  const [stopped, failed] = [view.changes({ signal: stop.signal }), view.changes()];
  await Promise.all([stopped.next(), failed.next()]);
  const stopping = stopped.next();
  stop.abort();
  expect((await stopping).done).toBe(true);
  link.inject(() => failWith('permission-denied'));
  await expect(view.refresh()).rejects.toMatchObject({ code: 'permission-denied' });
  await expect(failed.next()).rejects.toMatchObject({ code: 'permission-denied' });
  expect(() => view.entries()).toThrow('permission-denied');
  await view.close();
  expect(view.size).toBe(0);
});

it("refreshing an open view doesn't leak its earlier subscriptions", async () => {
  const { locks } = await setUp();
  const follow = vi.spyOn(Reader.prototype, 'followRecords');
  const view = locks.view('k/');
  await view.refresh();
  const signals = follow.mock.calls.map(([, signal]) => new WeakRef(signal));
  follow.mockRestore();
  expect(signals).toHaveLength(2);
  await view.refresh();
  await untilCollected(signals, 'the earlier subscriptions');
  await view.close();
});
