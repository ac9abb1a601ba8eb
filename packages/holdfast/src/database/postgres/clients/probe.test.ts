/** Tests that unreliable clients are rejected at startup. */
import type pg from 'pg';
import { describe, expect, it, onTestFinished } from 'vitest';
import { ORMS } from '#support/orms/clients.ts';
import { openPool } from '#support/orms/database.ts';
import { hasPostgres, usePostgres } from '#support/postgres-backend.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { createHoldfast } from '../index.ts';

type Send = (text: string) => Promise<unknown>;

const UNSUPPORTED = { code: 'unsupported' };

it('rejects an object that only has the same method names as a supported client', async () => {
  const entityManager = { begin: async () => {}, commit: async () => {} };
  // @ts-expect-error: this isn't a supported client
  await expect(createHoldfast(entityManager)).rejects.toMatchObject(UNSUPPORTED);
  const idle = { $connect() {}, $transaction: async () => {}, $extends: () => idle };
  await expect(createHoldfast(idle)).rejects.toThrow('Prisma has no');
  Object.assign(idle, {
    _extensions: { isEmpty: () => true },
    _engine: { transaction() {} },
    _engineConfig: {},
    _requestHandler: { request() {} },
  });
  await expect(createHoldfast(idle)).rejects.toThrow("didn't finish the transaction");
});

describe.skipIf(!hasPostgres)('a faulty client', () => {
  const { servers } = usePostgres();

  it.each<[string, (text: string, send: Send) => Promise<unknown>]>([
    [
      "don't run in the same transaction",
      (text, send) => send(text.replace(/^begin; (?=select)/, '')),
    ],
    ["doesn't commit and roll back", (text, send) => send(text.replace(/^commit/, 'rollback'))],
    ["doesn't commit and roll back", (text, send) => send(text.replace(/^rollback/, 'commit'))],
    ["doesn't report", (text, send) => send(text).catch(() => Promise.reject(new TypeError('no')))],
    [
      "doesn't report",
      (text, send) =>
        send(text).catch((error) => Promise.reject(Object.assign(error, { detail: undefined }))),
    ],
  ])('is rejected with an error that says "%s"', async (message, fault) => {
    const [healthy, faulty] = [openPool(servers.direct.url), openPool(servers.direct.url)];
    onTestFinished(() => healthy.end().then(() => faulty.end()));
    await createHoldfast(healthy);
    faulty.on('connect', (client: pg.PoolClient) => {
      const send: Send = client.query.bind(client);
      Object.assign(client, { query: (text: string) => fault(text, send) });
    });
    const refusal = { ...UNSUPPORTED, message: expect.stringContaining(message) };
    await expect(createHoldfast(faulty)).rejects.toMatchObject(refusal);
  });
});

describe.skipIf(!hasPostgres)('a connection that is lost during the startup check', () => {
  const { servers } = usePostgres();
  const steps = [/transaction_isolation/, /HF001.*checking/s, /pg_xact_status/];

  it.each(Object.keys(ORMS))("isn't blamed on %s", async (name) => {
    const proxy = await startProxy(servers.direct.port);
    onTestFinished(() => proxy.close());
    const url = Object.assign(new URL(servers.direct.url), { port: proxy.port }).href;
    const orm = await ORMS[name]!(url, 2);
    onTestFinished(async () => void (await orm.close()));
    await (await createHoldfast(orm.client)).close();
    for (const step of steps) {
      proxy.loseResponses(step, 1);
      const starting = createHoldfast(orm.client);
      await expect(starting, `${step}`).rejects.toMatchObject({ code: 'unavailable' });
    }
  });
});
