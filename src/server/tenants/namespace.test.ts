import { expect, test } from 'vitest';
import { text, utf8 } from '../../base/bytes.ts';
import { openMemoryEngine } from '../../engine/memory/engine.ts';
import type { WatchBatch } from '../../model/watch/watch.ts';
import { namespaced, TenantNamespace } from './namespace.ts';

test('the watches of a tenant share the events of a commit, so that they take memory once', async () => {
  await using engine = await openMemoryEngine();
  const view = namespaced(engine, new TenantNamespace(utf8('t/')));
  const watches = [1, 2].map(() => view.watch({ key: utf8('a') }));
  for (const { created } of watches) await created;
  await view.txn({ success: [{ type: 'put', key: utf8('a'), value: utf8('1') }] });
  const batches: WatchBatch[] = [];
  for (const watch of watches) {
    for await (const batch of watch) {
      batches.push(batch);
      if (batch.events.length > 0) break;
    }
  }
  const [first, second] = batches.filter(({ events }) => events.length > 0);
  expect(text(first!.events[0]!.kv.key)).toBe('a');
  expect(second).toBe(first);
});
