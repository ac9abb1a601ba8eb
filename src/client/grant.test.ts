/** The end of grants. */
import { expect, it } from 'vitest';
import { eventually } from '../../test/support/waiting.ts';
import { ManualClock } from '../base/clock.ts';
import { forcedReleaseKey } from '../engine/etcd/keys.ts';
import { openMemoryKv } from '../kv/memory/kv.ts';
import { prefixRange } from '../kv/model/range.ts';
import { Client } from './client.ts';

it('a listener that throws does not keep the other grants of a lost session from ending', async () => {
  const errors: string[] = [];
  const log = (level: string, message: string): void => {
    if (level === 'error') errors.push(message);
  };
  const hf = new Client(await openMemoryKv(), { log }, { ownsEngine: true });
  const [first, second] = [await hf.lock('a').acquire(), await hf.lock('b').acquire()];
  first.onEnd(() => {
    throw new Error('broken');
  });
  const { signal } = second;
  first.session.abandon();
  expect(signal.aborted).toBe(true);
  expect(() => second.ensureHeld()).toThrow(expect.objectContaining({ code: 'grant-lost' }));
  expect(errors).toEqual(['a listener of the grant threw: Error: broken']);
  await hf.close();
});

it('a forced release leaves no key behind when the holder has learned the reason', async () => {
  const engine = await openMemoryKv();
  const hf = new Client(engine, {}, { ownsEngine: true });
  const grant = await hf.lock('a').acquire();
  await hf.lock('a').forceRelease({ reason: 'a jam' });
  await eventually(() => !grant.held, 'the loss');
  expect(() => grant.ensureHeld()).toThrow('a jam');
  const notes = prefixRange(forcedReleaseKey('', grant.session.leaseHex));
  await eventually(async () => (await engine.range(notes)).count === 0, 'the deletion', 2_000);
  await hf.close();
});

it('a loss during a pause names all possible causes, of which a blocked event loop is the most common', async () => {
  const clock = new ManualClock();
  const hf = new Client(await openMemoryKv(), { clock }, { ownsEngine: true });
  const grant = await hf.lock('a').acquire();
  clock.skip(15_000);
  expect(grant.ensureHeld).toThrow(
    /event loop was blocked, or the process or machine was suspended/,
  );
  expect(grant.lossReason).toBe('suspended');
  await hf.close();
});
