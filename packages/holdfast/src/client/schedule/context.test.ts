import { AsyncLocalStorage } from 'node:async_hooks';
import { expect, test } from 'vitest';
import { connect } from '../client.ts';

test('a job inherits neither the locks nor the async context of the call that asked for its tick', async () => {
  await using hf = await connect('memory:');
  const tenant = new AsyncLocalStorage<string>();
  const lock = hf.lock('db');
  const schedule = hf.schedule('s', '0 0 1 1 *', async () => ({
    tenant: tenant.getStore() ?? 'none',
    hasEntered: (await lock.tryAcquire()) !== undefined,
  }));
  const { result } = await tenant.run('ann', () => lock.run(() => schedule.run()));
  expect(JSON.parse(result!)).toEqual({ tenant: 'none', hasEntered: false });
});

test('the report shows the fields of a plain object that a job has thrown', async () => {
  await using hf = await connect('memory:', { log: () => {} });
  const schedule = hf.schedule('s', '0 0 1 1 *', () => Promise.reject({ status: 500 }));
  await expect(schedule.run()).rejects.toThrow('{"status":500}');
});
