import { expect, test } from 'vitest';
import { utf8 } from '../../base/bytes.ts';
import { ManualClock } from '../../base/clock.ts';
import type { Engine } from '../../engine/contract.ts';
import { openMemoryEngine } from '../../engine/memory/engine.ts';
import { prefixRange } from '../../model/range.ts';
import { turn } from '../../testing/waiting.ts';
import { StoredTokens } from '../access/stored-tokens.ts';
import { Backend, type Call } from '../backend.ts';

test('after a slow range delete, the next one of its group waits, and is dropped if its client leaves', async () => {
  const clock = new ManualClock();
  await using engine = await openMemoryEngine({ clock });
  const txn: Engine['txn'] = (request, options) =>
    engine.txn(request, { ...options, onEvaluated: () => options?.onEvaluated?.(100) });
  const tokens = new StoredTokens(engine, clock);
  const options = { name: 'test', clientUrls: () => [], tokens, audit: false };
  const backend = await Backend.open({ engine: { ...engine, txn }, clock, ...options });
  const answered: string[] = [];
  const send = async (group: string, { signal } = new AbortController()): Promise<void> => {
    const call = { identity: {}, signal, queueKey: { group, member: {} } } as unknown as Call;
    await backend.txn({ success: [{ type: 'delete', ...prefixRange(utf8('a')) }] }, call);
    answered.push(group);
  };
  const leaving = new AbortController();
  const [first, left, last] = [send('ann'), send('ann', leaving), send('ann')];
  await first;
  await send('ben');
  await turn();
  expect(answered).toEqual(['ann', 'ben']);
  leaving.abort();
  await expect(left).rejects.toMatchObject({ outcome: 'rejected' });
  clock.advance(100);
  await last;
  await backend.close();
});
