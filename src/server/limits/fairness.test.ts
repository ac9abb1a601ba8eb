/** Tests that the load of clients does not delay the server's internal work. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, onTestFinished, test } from 'vitest';
import { utf8 } from '../../base/bytes.ts';
import type { Engine } from '../../engine/contract.ts';
import { openMemoryEngine } from '../../engine/memory/engine.ts';
import {
  ElectionService,
  LeaseService,
  LockService,
  WatchService,
} from '../../wire/messages/methods.ts';
import { GrpcClient } from '../../wire/net/client/grpc-client.ts';
import { addRole } from '../access/users.ts';
import { serve } from '../serve.ts';

async function start(engine: Engine) {
  const server = await serve({ engine, listen: { port: 0 } });
  const client = new GrpcClient({ port: server.port });
  onTestFinished(async () => {
    client.destroy();
    await server.close();
    await engine.close();
  });
  return { server, client };
}

test('the writes of locks and elections wait in the queue of their client', async () => {
  const engine = await openMemoryEngine();
  const groups: (string | undefined)[] = [];
  const txn: Engine['txn'] = (request, options) => {
    groups.push(options?.client?.group);
    return engine.txn(request, options);
  };
  const { client } = await start({ ...engine, txn });
  const { ID: lease } = await client.unary(LeaseService.LeaseGrant, { TTL: 60 });
  groups.length = 0;
  const { key } = await client.unary(LockService.Lock, { name: utf8('a'), lease });
  await client.unary(LockService.Unlock, { key });
  const { leader } = await client.unary(ElectionService.Campaign, { name: utf8('b'), lease });
  await client.unary(ElectionService.Proclaim, { leader, value: utf8('v') });
  await client.unary(ElectionService.Resign, { leader });
  expect(groups).toEqual(Array(5).fill('127.0.0.1'));
});

test('a change of roles does not take a turn of the event loop for each watch stream', async () => {
  const STREAMS = 1_000;
  const { server, client } = await start(await openMemoryEngine());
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
