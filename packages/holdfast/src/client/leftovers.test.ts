/** Calls that have ended leave no timer, session or report behind. */
import { expect, test, vi } from 'vitest';
import { setUp } from '../../../../test/support/clients.ts';
import { delayAnswer, onMethod } from '../testing/verdicts.ts';

test('a time limit and a session leave no timer', async () => {
  const { hf, other, clock, finish, pass } = await setUp();
  await hf.lock('a', { ttl: '1h' }).run(() => {}, { timeLimit: '1h' });
  await finish(Promise.all([hf.close(), other.close()]));
  await pass(60_000);
  expect(clock.nextAlarmAt()).toBeUndefined();
});

test('`onWait` hears nothing after the grant, also of a read that was under way', async () => {
  const { hf, other, link, pass } = await setUp();
  const held = await other.lock('a').acquire();
  link.inject(onMethod('queues', delayAnswer(500)));
  const onWait = vi.fn();
  const waiting = hf.lock('a').acquire({ onWait });
  await pass(100);
  await held.release();
  await waiting;
  await pass(5_000);
  expect(onWait).not.toHaveBeenCalled();
});
