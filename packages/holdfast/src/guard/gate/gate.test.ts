/** What a gate does beyond the common cases of `../suite.test.ts`. */
import { once } from 'node:events';
import { expect, test } from 'vitest';
import { temporaryDirectory } from '../../../../../test/support/directory.ts';
import { type GateHandle, openGate } from '../index.ts';

const resource = 'door';
const held = (token: number) => ({ lock: resource, token });

test('a fence leaves a single-use token unused', async () => {
  await using gate = await openGate(temporaryDirectory());
  const enter = (rule: 'fence' | 'single-use') => gate.enter(held(5), () => {}, { resource, rule });
  await enter('fence');
  await enter('single-use');
  await expect(enter('single-use')).rejects.toMatchObject({ code: 'stale' });
});

test('a newer holder aborts older work, whose outcome is unknown', async () => {
  await using gate = await openGate(temporaryDirectory(), { drain: '10ms' });
  let newer: Promise<number> | undefined;
  const work = async ({ signal, ensure }: GateHandle) => {
    newer = gate.enter(held(6), ({ token }) => token, { resource });
    await once(signal, 'abort');
    ensure();
  };
  await expect(gate.enter(held(5), work, { resource })).rejects.toMatchObject({
    code: 'stale',
    outcome: 'unknown',
  });
  expect(await newer).toBe(6);
});
