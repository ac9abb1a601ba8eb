/** Tests gate behavior that the shared cases in `../suite.slow.test.ts` don't cover. */
import { expect, test, vi } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { type GateHandle, openGate } from './gate.ts';

const resource = 'door';
const held = (token: number) => ({ lock: resource, token });

test("`rule: 'fence'` doesn't use up a single-use token", async () => {
  await using gate = await openGate(temporaryDirectory());
  const enter = (rule: 'fence' | 'single-use') =>
    gate.withFence(held(5), () => {}, { resource, rule });
  await enter('fence');
  await enter('single-use');
  await expect(enter('single-use')).rejects.toMatchObject({ code: 'stale-token' });
});

test('an older callback finds out about a newer holder when it calls `ensure()`', async () => {
  await using gate = await openGate(temporaryDirectory(), { drain: '10ms' });
  let newer: Promise<number> | undefined;
  const work = async (handle: GateHandle) => {
    expect(handle).not.toHaveProperty('signal');
    newer = gate.withFence(held(6), ({ token }) => token, { resource });
    await vi.waitFor(() => expect(handle.ensure).toThrow(), 10_000);
    handle.ensure();
  };
  await expect(gate.withFence(held(5), work, { resource })).rejects.toMatchObject({
    code: 'stale-token',
    outcome: 'unknown',
  });
  expect(await newer).toBe(6);
});
