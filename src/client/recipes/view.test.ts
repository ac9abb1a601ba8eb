/** A view after the authority was restored from a backup, and the limit of `refresh`. */
import { expect, it } from 'vitest';
import { faultyKv } from '../../../test/suites/kv/faults.ts';
import { KvWrapper } from '../../../test/suites/kv/kv-wrapper.ts';
import { delay, delayAnswer, failWith, onMethod } from '../../../test/suites/kv/verdicts.ts';
import { advanceManualClock } from '../../../test/suites/recipes/manual-time.ts';
import { trackSettlement } from '../../../test/suites/recipes/world.ts';
import { turn, within } from '../../../test/support/waiting.ts';
import { text, utf8 } from '../../base/bytes.ts';
import { ManualClock } from '../../base/clock.ts';
import type { EmbeddedKv } from '../../kv/embedded.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { HoldfastError } from '../../model/errors.ts';
import { connect } from '../client.ts';

it('a view reads the keys again when the era was raised after a restore', async () => {
  const inner = await openMemoryKv();
  const engine = faultyKv(inner);
  const client = await connect(engine);
  const put = (value: string) =>
    inner.txn({ success: [{ type: 'put', key: utf8('settings/a'), value: utf8(value) }] });
  await put('old');
  const view = client.view('settings/');
  await view.waitFor();
  const refusal = engine.inject(() => failWith('era-regressed'));
  engine.cutWatches(new HoldfastError('era-regressed', 'the authority was restored'));
  await expect(view.refresh()).rejects.toMatchObject({ code: 'era-regressed' });
  await expect.poll(() => refusal.hits).toBeGreaterThan(2);
  await put('new');
  await inner.raiseEra(1);
  refusal.uninstall();
  await view.refresh();
  expect(text(view.get('settings/a')!.value)).toBe('new');
  await view.close();
  await client.close();
  await inner.close();
});

/** An engine whose store can be replaced by an older backup. */
class RestorableEngine extends KvWrapper {
  declare inner: EmbeddedKv;
}

it('a view reports changes after a restore to a lower revision', async () => {
  const [original, backup] = [await openMemoryKv(), await openMemoryKv()];
  const store = new RestorableEngine(original);
  const engine = faultyKv(store);
  const client = await connect(engine);
  const put = (value: string) =>
    store.txn({ success: [{ type: 'put', key: utf8('settings/a'), value: utf8(value) }] });
  for (let i = 0; i < 20; i++) await put('old');
  const view = client.view('settings/');
  await view.waitFor();
  const changes = view.changes();
  const before = (await changes.next()).value!;
  store.inner = backup;
  await backup.raiseEra(1);
  await put('new');
  engine.cutWatches(new HoldfastError('compacted', 'the history was replaced'));
  await within(view.refresh(), 'the refresh', 5_000);
  expect(text(view.get('settings/a')!.value)).toBe('new');
  const { value } = await within(changes.next(), 'the change', 5_000);
  expect(value).toBeLessThan(before);
  await view.close();
  await client.close();
  await Promise.all([original.close(), backup.close()]);
});

it('a call that waits for a view ends when the view is closed', async () => {
  await using engine = await openMemoryKv();
  const client = await connect(engine);
  const view = client.view('k/');
  const waiting = view.waitFor(1_000);
  await view.close();
  await expect(within(waiting, 'the end of the call')).rejects.toMatchObject({ code: 'closed' });
  await client.close();
});

it('`refresh` has one limit for its request and for the watch', async () => {
  const clock = new ManualClock();
  const inner = await openMemoryKv({ clock });
  const engine = faultyKv(inner, { clock });
  const client = await connect(engine, { clock });
  const view = client.view('k/');
  await view.waitFor();
  engine.inject(onMethod('watch', delay(60_000)));
  engine.cutWatches();
  engine.inject(onMethod('range', delayAnswer(900)));
  await inner.txn({ success: [{ type: 'put', key: utf8('k/a') }] });
  const refreshing = trackSettlement(view.refresh({ wait: 1_000 }));
  await advanceManualClock(clock)(
    1_000,
    () => turn(),
    () => true,
  );
  expect(refreshing.error).toMatchObject({ code: 'unavailable' });
  await view.close();
  await inner.close();
});

it('a view whose updates have ended with an error gives no old data', async () => {
  const engine = faultyKv(await openMemoryKv());
  await using client = await connect(engine);
  const view = client.view('settings/');
  await view.refresh();
  await turn();
  engine.cutWatches(new HoldfastError('permission-denied', 'no longer allowed'));
  await expect(view.waitFor(1_000)).rejects.toMatchObject({ code: 'permission-denied' });
  expect(() => view.get('settings/a')).toThrow('no longer allowed');
  expect(() => view.entries()).toThrow('no longer allowed');
  await view.close();
  expect(view.size).toBe(0);
});

it('closing a view ends a loop over its changes without an error', async () => {
  await using client = await connect('memory:');
  const view = client.view('settings/');
  const following = (async () => {
    for await (const _ of view.changes());
  })();
  await view.refresh();
  await view.close();
  await expect(following).resolves.toBeUndefined();
});

it('a view lists its keys in byte order, whatever the order of their writes', async () => {
  await using client = await connect('memory:');
  await using view = client.view('k/');
  await view.waitFor();
  for (const key of ['k/b', 'k/c', 'k/a']) {
    await client.engine.txn({ success: [{ type: 'put', key: utf8(key), value: utf8('') }] });
  }
  await view.refresh();
  expect(view.entries().map(({ key }) => text(key))).toEqual(['k/a', 'k/b', 'k/c']);
});

it('a reader that waits for changes ends with its signal, or with the error of the view', async () => {
  await using inner = await openMemoryKv();
  const engine = faultyKv(inner);
  await using client = await connect(engine);
  await using view = client.view('k/');
  const stop = new AbortController();
  const [stopped, failed] = [view.changes({ signal: stop.signal }), view.changes()];
  await Promise.all([stopped.next(), failed.next(), view.refresh()]);
  const [stopping, failing] = [stopped.next(), failed.next()];
  stop.abort();
  expect((await stopping).done).toBe(true);
  await turn();
  engine.cutWatches(new HoldfastError('permission-denied', 'the role was revoked'));
  await expect(failing).rejects.toMatchObject({ code: 'permission-denied' });
});
