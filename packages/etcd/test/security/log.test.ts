/** Tests that clients can't fill the server's disk by flooding its log. */
import { afterEach, expect, test } from 'vitest';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import type { TxnResult } from '../../src/kv/model/transaction.ts';
import { serve } from '../../src/server/serve.ts';
import { ElectionService, HealthService, KVService } from '../../src/wire/messages/methods.ts';
import { attachedStatus, INTERNAL, INVALID_ARGUMENT } from '../../src/wire/messages/status.ts';
import { GrpcClient } from '../../src/wire/net/client/grpc-client.ts';
import { KvWrapper } from '../kv/kv-wrapper.ts';
import { ServerFixture } from './server-fixture.ts';

const cleanups: (() => unknown)[] = [];

afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
});

test.each([KVService.RangeStream, ElectionService.Observe, HealthService.Watch])(
  '$path without a message is refused, and not logged',
  async (method) => {
    await using fixture = await ServerFixture.open();
    const call = fixture.client().stream(method);
    call.halfClose();
    const answer = call.responses()[Symbol.asyncIterator]().next();
    const status = await answer.then(() => undefined, attachedStatus);
    expect(status).toMatchObject({ code: INVALID_ARGUMENT });
    expect(fixture.logged.filter((line) => line.includes('internal error'))).toEqual([]);
  },
);

class BrokenKv extends KvWrapper {
  override txn(): Promise<TxnResult> {
    return Promise.reject(new TypeError('a bug'));
  }
}

test('of many internal errors, one is logged in a second, with the number of the others', async () => {
  const clock = new ManualClock();
  const kv = await openMemoryKv();
  const logged: unknown[] = [];
  const server = await serve({
    kv: new BrokenKv(kv),
    listen: { port: 0 },
    clock,
    log: (level, _message, details) => level === 'error' && logged.push(details),
  });
  const client = new GrpcClient({ port: server.port });
  cleanups.push(
    () => kv.close(),
    () => server.close(),
    () => client.destroy(),
  );
  const fail = async (): Promise<void> => {
    const status = await client.unary(KVService.Put, { key: Uint8Array.of(1) }).then(
      () => undefined,
      (error: unknown) => attachedStatus(error),
    );
    expect(status?.code).toBe(INTERNAL);
  };
  for (let i = 0; i < 10; i++) await fail();
  expect(logged).toEqual([{ err: expect.any(TypeError) }]);
  clock.advance(1_000);
  await fail();
  expect(logged[1]).toEqual({ err: expect.any(TypeError), unloggedBefore: 9 });
});
