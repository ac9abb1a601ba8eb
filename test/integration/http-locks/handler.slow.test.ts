/** Tests the lock API's access control, its limits, and faults partway through a request. */

import { randomUUID } from 'node:crypto';
import { createServer } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { Validator } from '@seriousme/openapi-schema-validator';
import express from 'express';
import { afterEach, expect, test, vi } from 'vitest';
import { listening } from '#support/listening.ts';
import { eventually } from '#support/waiting.ts';
import type { Operation, Result } from '../../../packages/holdfast/src/backend/contract.ts';
import { copy } from '../../../packages/holdfast/src/backend/copy.ts';
import { command } from '../../../packages/holdfast/src/cli/locks/api.ts';
import { connect, type LockClient } from '../../../packages/holdfast/src/client/client.ts';
import { write } from '../../../packages/holdfast/src/client/write.ts';
import {
  type LockApiOptions,
  lockApiHandler,
  toNodeHandler,
} from '../../../packages/holdfast/src/http/index.ts';
import { Caller, OPENAPI, schemaErrors } from './caller.ts';

const name = 'orders/1';
const LONG_WAIT = { name, ttlMs: 60_000, waitMs: 60_000 };
const closing: (() => unknown)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
});

async function start(options?: Partial<LockApiOptions>, beside?: LockClient) {
  const locks = await connect(beside?.backend ?? 'memory:', { namespace: 'shop/' });
  closing.push(() => locks.close());
  const app = express()
    .use(express.json())
    .use(
      '/internal',
      toNodeHandler(
        lockApiHandler(locks, { path: '/internal', authorize: () => true, ...options }),
      ),
    );
  const url = `${await listening(createServer(app), closing)}/internal`;
  return { locks, url, api: new Caller(url) };
}

function untilWaiter(api: Caller): Promise<void> {
  return eventually(async () => (await api.inspect(name)).waiters.length === 1, 'a waiter');
}

type Hook = (apply: () => Promise<readonly Result[]>) => Promise<readonly Result[]>;

const isWrite = ({ type }: Operation): boolean => type === 'write';
const isCommit = (operation: Operation): boolean =>
  operation.type === 'write' && operation.changes.some(({ value }) => value?.includes('"token"'));

/** Passes each batch that contains a matching operation to `hook`. */
function intercept(
  { backend }: LockClient,
  matches: (operation: Operation) => boolean,
  hook: Hook,
): void {
  const apply = backend.apply.bind(backend);
  backend.apply = (batch) =>
    batch.operations.some(matches) ? hook(() => apply(batch)) : apply(batch);
}

/**
 * Delays the first matching operation. Once it has been sent, this resolves with a function that
 * delivers it.
 */
function delayFirst(
  locks: LockClient,
  matches: (operation: Operation) => boolean,
): Promise<() => void> {
  const [sent, arrival] = [Promise.withResolvers<() => void>(), Promise.withResolvers<void>()];
  let isFirst = true;
  intercept(locks, matches, async (apply) => {
    if (!isFirst) return await apply();
    isFirst = false;
    sent.resolve(() => arrival.resolve());
    await arrival.promise;
    return await apply();
  });
  return sent.promise;
}

test('the OpenAPI file is valid, and its checks catch an invalid file or response', async () => {
  const validate = (text: string) => new Validator().validate(JSON.parse(text));
  expect(await validate(OPENAPI)).toEqual({ valid: true });
  expect(await validate(OPENAPI.replace('"header"', '"head"'))).toMatchObject({ valid: false });
  expect(
    schemaErrors({ $ref: '#/components/schemas/Renewed' }, { validForMs: 1, more: 1 }),
  ).toHaveLength(1);
});

test('only a program with the secret gets a lock', async () => {
  const secret = randomUUID();
  const { locks, url } = await start({ secret });
  const authorization = `Bearer ${secret}`;
  const acquire = (headers: Record<string, string>) => new Caller(url, headers).acquire({ name });
  expect(await acquire({})).toMatchObject({ status: 401 });
  expect(await acquire({ authorization: `${authorization}x` })).toMatchObject({ status: 401 });
  expect(await acquire({ authorization, origin: 'null' })).toMatchObject({ status: 403 });
  expect(await acquire({ authorization, 'content-type': 'text/plain' })).toMatchObject({
    status: 400,
  });
  expect(await acquire({ authorization })).toMatchObject({ grant: { lock: `shop/${name}` } });
  for (const bad of [undefined, '', 'short'])
    expect(() => lockApiHandler(locks, { path: '/', secret: bad })).toThrow('at least 16');
});

test('`holdfast api` requires a secret unless it only listens on loopback', async () => {
  await expect(command.run(['memory:', '--listen', '0.0.0.0:0'])).rejects.toThrow(
    'Set HOLDFAST_API_SECRET',
  );
});

test("a grant's stored record doesn't reveal its handle", async () => {
  const { locks, api } = await start();
  const held = await api.acquire({ name });
  const { items } = await locks.backend.records({ prefix: '', limit: 9 });
  expect(JSON.stringify(items)).not.toContain(held.handle.slice(-43));
  await api.release({ handle: held.handle.slice(0, -43) + items[0]!.key.slice(-43) });
  await using target = await connect('memory:');
  expect(await copy(locks.backend, target.backend)).toEqual({ records: 0, holders: 1 });
});

test('closing a replica ends its waiting requests, but not its grants', async () => {
  const other = await start();
  const { locks, api } = await start({ waitsMax: 1 }, other.locks);
  const held = await api.acquire(LONG_WAIT);
  const waiting = api.acquire(LONG_WAIT);
  await untilWaiter(api);
  expect(await api.acquire(LONG_WAIT)).toMatchObject({ status: 429 });
  await locks.close();
  expect(await waiting).toMatchObject({ status: 503 });
  expect((await other.api.inspect(name)).waiters).toEqual([]);
  expect(await other.api.renew(held)).toMatchObject({ status: 200 });
});

test('a retry gets the original grant if the first request disconnected while it was committing', async () => {
  const other = await start();
  const { locks, api } = await start({}, other.locks);
  const [key, left] = [randomUUID(), new AbortController()];
  intercept(locks, isCommit, async (apply) => {
    await apply();
    left.abort();
    return Promise.withResolvers<never>().promise;
  });
  await expect(api.acquire({ name }, key, left.signal)).rejects.toThrow('aborted');
  const held = await other.api.acquire({ name }, key);
  await locks.close();
  await sleep(150);
  expect(await other.api.renew(held)).toMatchObject({ status: 200 });
});

test("a slow request that's overtaken by its retry responds with the retry's grant", async () => {
  const [{ locks, api }, key] = [await start(), randomUUID()];
  const commit = delayFirst(locks, isCommit);
  const slow = api.acquire({ name }, key);
  const letCommitArrive = await commit;
  const end = locks.backend.end.bind(locks.backend);
  vi.spyOn(locks.backend, 'end').mockImplementationOnce(async (...args) => {
    letCommitArrive();
    await sleep(300);
    await end(...args);
  });
  const repeat = await api.acquire({ name }, key);
  expect(repeat).toMatchObject({ status: 200, grant: { generation: 0 } });
  expect(await slow).toEqual(repeat);
  expect(await api.renew(repeat)).toMatchObject({ status: 200 });
});

test("a late retry doesn't cancel the grant that the original request already returned", async () => {
  const [{ locks, api }, key] = [await start(), randomUUID()];
  const commit = delayFirst(locks, isCommit);
  const slow = api.acquire({ name }, key);
  const letCommitArrive = await commit;
  const ticket = delayFirst(locks, isWrite);
  const repeat = api.acquire({ name }, key);
  const letTicketArrive = await ticket;
  letCommitArrive();
  const held = await slow;
  letTicketArrive();
  expect(await repeat).toEqual(held);
  expect(await api.renew(held)).toMatchObject({ status: 200 });
});

test('a request keeps waiting for the lock after a duplicate of it times out', async () => {
  const [{ api }, key] = [await start(), randomUUID()];
  const first = await api.acquire(LONG_WAIT);
  const waiting = api.acquire(LONG_WAIT, key);
  await untilWaiter(api);
  expect(await api.acquire({ ...LONG_WAIT, waitMs: 300 }, key)).toMatchObject({ status: 409 });
  await untilWaiter(api);
  await api.release(first);
  expect(await waiting).toMatchObject({ status: 200 });
});

test('concurrent duplicates agree on one lock request, and all get the same grant', async () => {
  const [{ locks, api }, key] = [await start(), randomUUID()];
  const first = await api.acquire(LONG_WAIT);
  const open = vi.spyOn(locks.backend, 'open');
  const copies = Promise.all(Array.from({ length: 8 }, () => api.acquire(LONG_WAIT, key)));
  await eventually(() => open.mock.calls.length >= 8, 'the copies');
  await sleep(700);
  expect(open).toHaveBeenCalledTimes(8);
  expect((await api.inspect(name)).waiters).toHaveLength(1);
  await api.release(first);
  const answers = await copies;
  expect(answers[0]).toMatchObject({ status: 200 });
  expect(answers).toEqual(Array(8).fill(answers[0]));
});

test('waiters never read the queue, either while they wait or when they give up', async () => {
  const { locks, api } = await start();
  await api.acquire(LONG_WAIT);
  const queues = vi.spyOn(locks.backend, 'queues');
  const waits = Array.from({ length: 20 }, () => api.acquire({ name, waitMs: 500 }));
  expect(await Promise.all(waits)).toMatchObject(Array(20).fill({ status: 409 }));
  expect(queues.mock.calls.filter(([query]) => Object(query).needsWaiters !== false)).toEqual([]);
});

test("a forged ticket can't make a retry cancel another caller's lock request", async () => {
  const [{ locks, api }, key] = [await start(), randomUUID()];
  const held = await api.acquire(LONG_WAIT);
  const waiting = api.acquire(LONG_WAIT, key);
  await untilWaiter(api);
  const { items } = await locks.backend.records({ prefix: 'shop/.holdfast/http/', limit: 9 });
  const ticket = items.find((one) => one.key.includes('-ticket-'))!;
  const value = ticket.value.replace(/ .*/, ` ${held.grant.sessionId}`);
  await write(locks.context, { changes: [{ key: `${ticket.key}x`, value }] }, locks.context.closed);
  expect(await api.acquire({ ...LONG_WAIT, waitMs: 0 }, key)).toMatchObject({ status: 409 });
  expect(await api.renew(held)).toMatchObject({ status: 200 });
  await api.release(held);
  await waiting;
});

test('a release still works when the backend is out of space', async () => {
  const { locks, api } = await start();
  const held = await api.acquire({ name });
  intercept(locks, isWrite, async () => [{ type: 'rejected', code: 'no-space', message: 'full' }]);
  expect(await api.release(held)).toEqual({ status: 200 });
  expect(await api.acquire({ name })).toMatchObject({ status: 507 });
  expect((await api.inspect(name)).holders).toEqual([]);
});

test("a forged record can't make its caller release another lock", async () => {
  const { locks, api } = await start();
  const held = await api.acquire({ name });
  const [record] = (await locks.backend.records({ prefix: 'shop/.holdfast/http/', limit: 1 }))
    .items;
  const payroll = await api.acquire({ name: 'payroll' });
  const value = record!.value.replace(
    /"sessionId":"[^"]*"/,
    `"sessionId":"${payroll.grant.sessionId}"`,
  );
  expect(value).not.toBe(record!.value);
  await write(
    locks.context,
    { expect: [], changes: [{ key: record!.key, value }] },
    locks.context.closed,
  );
  await api.release(held);
  expect(await api.renew(payroll)).toMatchObject({ status: 200 });
});
