/**
 * Tests that a write whose response is lost is applied at most once, and that its outcome is
 * reported correctly.
 */
import { describe, expect, it, vi } from 'vitest';
import { setUp, TTL_MS } from '#support/clients.ts';
import { trackSettlement } from '../../../../test/suites/primitives/world.ts';
import { delayResponse, dropRequest, dropResponse, failWith } from '../testing/verdicts.ts';
import type { LockClient } from './client.ts';

/** The next batch is applied, but no response arrives until the session has expired. */
async function loseResponseAndSession<T>(
  call: (locks: LockClient) => Promise<T>,
  meanwhile?: (other: LockClient) => Promise<unknown>,
) {
  const { locks, other, link, pass } = await setUp();
  await locks.barrier('gate').hold();
  const outage = link.inject(({ method }) =>
    method === 'records' ? undefined : method === 'apply' ? dropResponse() : dropRequest(),
  );
  const seen = trackSettlement(call(locks));
  await pass();
  await meanwhile?.(other);
  await pass(2 * TTL_MS);
  outage.uninstall();
  await pass(TTL_MS);
  return { ...seen, other };
}

const UNKNOWN = { code: 'session-lost', outcome: 'unknown' };

describe("if a write's response is lost and then its session is lost too,", () => {
  it('a counter increment has an unknown outcome, and is applied once', async () => {
    const { error, other } = await loseResponseAndSession((locks) => locks.counter('c').add(1));
    expect([error, await other.counter('c').get()]).toMatchObject([UNKNOWN, 1n]);
  });

  it("a transaction isn't retried, even if its keys are unchanged", async () => {
    const { error, other } = await loseResponseAndSession(
      (locks) => locks.cell('job').update(() => 'todo'),
      (locks) => locks.transact((one) => one.delete('job')),
    );
    expect([error, await other.cell('job').get()]).toMatchObject([UNKNOWN, undefined]);
  });

  it("releasing a barrier doesn't undo a later `hold`", async () => {
    const { error, other } = await loseResponseAndSession(
      (locks) => locks.barrier('gate').release(),
      (locks) => locks.barrier('gate').hold(),
    );
    expect(error).toMatchObject(UNKNOWN);
    await expect(other.barrier('gate').wait({ waitTimeout: 0 })).rejects.toMatchObject({
      code: 'deadline-exceeded',
    });
  });

  it('claiming a unique name still succeeds', async () => {
    const { value, other } = await loseResponseAndSession((locks) =>
      locks.unique('name').claim('ann'),
    );
    expect(value).toEqual({ ...(await other.unique('name').owner()), by: 'ann' });
  });

  it('a read-only transaction still succeeds', async () => {
    const seen = await loseResponseAndSession((locks) => locks.transact((one) => one.get('x')));
    expect(seen).toMatchObject({ settled: true, error: undefined });
  });
});

it("a write that definitely wasn't applied is retried after an outage of any length", async () => {
  const { locks, link, pass, finish } = await setUp();
  const outage = link.inject(() => failWith('unavailable', 'rejected'));
  const writing = locks.cell('x').compareAndSet(0, 'a');
  await pass(3 * TTL_MS);
  outage.uninstall();
  expect(await finish(writing)).toBeGreaterThan(0);
});

it('a write that was applied is never reported as `rejected`', async () => {
  const { locks, link, pass, finish } = await setUp();
  const verdicts = [dropResponse(), failWith('unauthenticated', 'rejected'), delayResponse(50)];
  link.inject(({ method }) => (method === 'apply' ? verdicts.shift() : undefined));
  await expect(finish(locks.counter('c').add(1))).rejects.toMatchObject({
    code: 'unauthenticated',
    outcome: 'unknown',
  });
  const caller = new AbortController();
  const adding = locks.counter('c').add(1, { signal: caller.signal });
  await pass();
  caller.abort();
  expect(await finish(adding)).toBe(2n);
});

it.each([
  ['goes on', 0],
  ['is lost', 0.7 * TTL_MS],
])(
  "a write that timed out can't overwrite a later write if the session %s",
  async (_, outageMs) => {
    // With this drift, the client gives up its session long before the backend does.
    const { locks, backend, link, pass, finish } = await setUp({ drift: 0.4 });
    const apply = vi.spyOn(link, 'apply');
    const outage = link.inject(() => dropRequest());
    await expect(finish(locks.barrier('gate').hold({ waitTimeout: 100 }))).rejects.toMatchObject({
      outcome: 'unknown',
    });
    await pass(outageMs);
    outage.uninstall();
    await finish(locks.barrier('gate').release());
    await backend.apply(apply.mock.calls[0]![0]).catch(() => {});
    await locks.barrier('gate').wait({ waitTimeout: 0 });
  },
);

it('claiming a unique name has the outcome `rejected` if the first attempt is rejected', async () => {
  const { locks, tables } = await setUp();
  tables.isFull = true;
  await expect(locks.unique('ada').claim('1')).rejects.toMatchObject({
    code: 'no-space',
    outcome: 'rejected',
  });
});
