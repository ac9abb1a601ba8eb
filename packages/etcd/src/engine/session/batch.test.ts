import { expect, test, vi } from 'vitest';
import { type Client, connect } from '../../../../holdfast/src/client/client.ts';
import { openKv } from '../../kv/open.ts';
import { etcdEngine } from '../engine.ts';

test.each<[string, number, (hf: Client, at: number) => Promise<unknown>]>([
  ['locks', 40, (hf, at) => hf.lock(`l${at}`).run(() => {})],
  ['permits', 16, (hf, at) => hf.semaphore(`s${at}`, 3).run(() => {})],
  ['tries', 16, (hf, at) => hf.lock(`l${at}`).tryRun(() => {})],
  ['claims on one name', 17, (hf) => hf.lock('one').run(() => {})],
])('of 40 %s, the first batch has %d', async (_, length, call) => {
  await using engine = etcdEngine(await openKv('memory:'));
  const apply = vi.spyOn(engine, 'apply');
  await using hf = await connect(engine);
  await Promise.all(Array.from({ length: 40 }, (_, at) => call(hf, at)));
  expect(apply.mock.calls[0]![0].operations).toHaveLength(length);
});
