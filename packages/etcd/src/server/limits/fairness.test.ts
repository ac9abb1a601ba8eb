/** Tests that client load doesn't delay the server's internal work. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, onTestFinished, test } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { WatchService } from '../../wire/messages/methods.ts';
import { GrpcClient } from '../../wire/net/client/grpc-client.ts';
import { addRole } from '../access/users.ts';
import { serve } from '../serve.ts';

async function start(kv: Kv) {
  const server = await serve({ kv, listen: { port: 0 } });
  const client = new GrpcClient({ port: server.port });
  onTestFinished(async () => {
    client.destroy();
    await server.close();
    await kv.close();
  });
  return { server, client };
}

test('a change of roles does not take a turn of the event loop for each watch stream', async () => {
  const STREAMS = 1_000;
  const { server, client } = await start(await openMemoryKv());
  const watch = (): Promise<unknown> =>
    new Promise((onMessage) => {
      const listener = { onMessage, onEnd: () => {} };
      client.stream(WatchService.Watch, { listener }).send({ createRequest: { key: utf8('k') } });
    });
  await Promise.all(Array.from({ length: STREAMS }, watch));
  let [turns, isChanged] = [0, false];
  void server.backend.access.change((state) => addRole(state, 'r')).then(() => (isChanged = true));
  for (; !isChanged; turns++) await nextTurn();
  expect(turns).toBeLessThan(STREAMS / 4);
});
