/** Tests lease renewal failures and timeouts. */

import { expect, test, vi } from 'vitest';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { HoldfastError } from '../../../holdfast/src/model/errors.ts';
import type { Channel } from './channel.ts';
import { RenewalTimeouts, renewLease } from './renew-lease.ts';

test.each([
  { code: 'unauthenticated', logins: 1 },
  { code: 'unavailable', logins: 0 },
] as const)(
  'a renewal that fails with $code switches to a new connection',
  async ({ code, logins }) => {
    const clock = new ManualClock();
    const failure = new HoldfastError(code, 'failed');
    const stream = async (_: unknown, listener: { onEnd(error: HoldfastError): void }) => ({
      stream: { send: () => listener.onEnd(failure), cancel() {}, finish() {} },
      connection: 3,
    });
    const channel = { stream, forgetLogin: vi.fn(), failOver: vi.fn() };
    const renewal = renewLease(channel as unknown as Channel, 1n, { clock, timeoutMs: 100 });
    await expect(renewal).rejects.toMatchObject({ code, message: 'failed' });
    expect(channel.forgetLogin).toHaveBeenCalledTimes(logins);
    expect(channel.failOver.mock.calls).toEqual([[3]]);
    expect(clock.pending).toBe(0);
  },
);

test.each([
  { attemptMs: 2_000, ttlMs: 4_000, limitMs: 1_000 },
  { attemptMs: 2_000, ttlMs: 60_000, limitMs: 5_000 },
  { attemptMs: 9_000, ttlMs: 60_000, limitMs: 9_000 },
])(
  "a renewal's timeout depends on the TTL and the attempt timeout: %j",
  ({ attemptMs, ttlMs, limitMs }) => {
    const limits = new RenewalTimeouts(attemptMs);
    limits.set(1n, ttlMs);
    expect(limits.get(1n)).toBe(limitMs);
  },
);

test('remembers renewal timeouts for 1,000 leases, and drops the least recently renewed one first', () => {
  const limits = new RenewalTimeouts(2_000);
  for (let id = 1n; id <= 1_000n; id++) limits.set(id, 4_000);
  limits.set(1n, 4_000);
  limits.set(1_001n, 4_000);
  expect([1n, 2n, 3n].map((id) => limits.get(id))).toEqual([1_000, 2_000, 1_000]);
});
