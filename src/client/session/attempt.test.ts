/** Claims that share an attempt key, with requests and responses in any order. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { describe, expect, it, onTestFinished } from 'vitest';
import { binaryString, utf8 } from '../../base/bytes.ts';
import { deferred } from '../../base/deferred.ts';
import { type Client, connect } from '../client.ts';
import type { Capabilities, TxnOptions } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { prefixRange } from '../../kv/model/range.ts';
import type { TxnRequest, TxnResult } from '../../kv/model/transaction.ts';
import { KvWrapper } from '../../../test/suites/kv/kv-wrapper.ts';
import type { Grant } from '../grant.ts';
import { readClaims } from '../../engine/etcd/read-claims.ts';

/** While `holding`, the test decides when each transaction arrives and when it is answered. */
class ControlledEngine extends KvWrapper {
  readonly held: { readonly arrive: () => Promise<unknown>; readonly answer: () => void }[] = [];
  holding = false;

  override async txn(request: TxnRequest, options?: TxnOptions): Promise<TxnResult> {
    if (!this.holding) return await super.txn(request, options);
    const [arriving, answering] = [deferred<void>(), deferred<void>()];
    const result = arriving.promise.then(() => super.txn(request, options));
    const arrive = (): Promise<unknown> => {
      arriving.resolve(undefined);
      return result;
    };
    this.held.push({ arrive, answer: () => answering.resolve(undefined) });
    const answer = await result;
    await answering.promise;
    return answer;
  }

  /** Applies and answers the request with this index. */
  async pass(at: number): Promise<void> {
    await this.held[at]!.arrive();
    this.held[at]!.answer();
    await nextTurn();
  }
}

async function start(): Promise<{
  readonly connection: ControlledEngine;
  readonly client: Client;
}> {
  const engine = await openMemoryKv();
  const connection = new ControlledEngine(engine);
  const client = await connect(connection, { ttl: 20_000 });
  onTestFinished(() => engine.close());
  onTestFinished(() => client.close());
  await (await client.lock('warm').acquire()).release();
  return { connection, client };
}

const CLAIMS = {
  'a lock': (client: Client) => client.lock('b').acquire(),
  'several locks': (client: Client) => client.locks(['b', 'c']).acquire(),
  'an election': (client: Client) => client.election('b').campaign(),
};

it.each(Object.entries(CLAIMS))(
  'the session survives if a claim on %s arrives after the release of another claim of its turn',
  async (_, claim) => {
    const { connection, client } = await start();
    connection.holding = true;
    const first = client.lock('a').acquire();
    const second = claim(client);
    await nextTurn();
    await connection.pass(0);
    const { session, release } = await first;
    const released = release();
    await nextTurn();
    // The release is applied before the claim arrives, and answered afterwards.
    const [, late, end] = connection.held;
    await end!.arrive();
    connection.holding = false;
    await late!.arrive();
    late!.answer();
    const grant = await second;
    expect([session.alive, grant.session === session]).toEqual([true, true]);
    end!.answer();
    await released;
    await grant.release();
  },
);

it('the second request of a claim has no effect after its caller gave up, although another claim has closed the attempt', async () => {
  const { connection, client } = await start();
  await using other = await connect(connection);
  const held = await other.lock('b').acquire();
  const stop = new AbortController();
  connection.holding = true;
  const first = client.lock('a').acquire();
  const second = client.lock('b').acquire({ signal: stop.signal });
  await nextTurn();
  await connection.pass(0);
  const released = (await first).release();
  await nextTurn();
  await connection.pass(2);
  await released;
  // The short request fails, and the whole one is delayed.
  await connection.pass(1);
  connection.holding = false;
  stop.abort();
  await expect(second).rejects.toMatchObject({ code: 'cancelled' });
  await held.release();

  await connection.pass(3);

  expect((await client.lock('b').inspect()).claims).toEqual([]);
});

it('claims that give up before their first request leave no attempt keys', async () => {
  const { connection, client } = await start();
  for (let i = 0; i < 5; i++) {
    connection.holding = true;
    const first = client.lock('a').acquire();
    await nextTurn();
    connection.holding = false;
    const stop = new AbortController();
    const unsent = client.lock('a').acquire({ signal: stop.signal });
    await nextTurn();
    stop.abort();
    await expect(unsent).rejects.toMatchObject({ outcome: 'rejected' });
    await connection.pass(i);
    await (await first).release();
    await Promise.all([
      client.lock('b').run(() => {}),
      nextTurn().then(() => client.lock('c').run(() => {})),
    ]);
  }
  const { kvs } = await connection.range(prefixRange(utf8('.holdfast/attempt/')));
  const numbers = kvs.map(({ key }) => Number(binaryString(key).split('/').at(-1)));
  expect(Math.max(...numbers)).toBeLessThan(3);
});

it('a release closes only attempts that were open when it began', async () => {
  const { connection, client } = await start();
  for (let hops = 0; hops < 24; hops++) {
    connection.holding = true;
    const claims = ['a', 'b'].map((name) => client.lock(name).acquire());
    await nextTurn();
    const from = connection.held.length - 2;
    await Promise.all([connection.pass(from), connection.pass(from + 1)]);
    const [first, second] = await Promise.all(claims);
    const released = first!.release();
    await nextTurn();
    const end = connection.held.at(-1)!;
    await end.arrive();
    connection.holding = false;
    end.answer();
    // The second release begins at each possible moment while the first response is processed.
    for (let i = 0; i < hops; i++) await Promise.resolve();
    await Promise.all([released, second!.release()]);
  }
  const { kvs } = await connection.range(prefixRange(utf8('.holdfast/attempt/')));
  const raised = kvs.map(
    ({ key, version }) => `${binaryString(key).split('/').at(-1)}: ${version}`,
  );
  expect(raised).toEqual(['0: 25']);
});

const REFUSED = {
  'a write': (client: Client) => client.cell('x').compareAndSet(0, new Uint8Array(2e6)),
  'a claim': (client: Client) => client.election('x').campaign({ value: new Uint8Array(2e6) }),
};

it.each(Object.entries(REFUSED))('%s that is refused leaves no attempt key', async (_, write) => {
  const { connection, client } = await start();
  for (let i = 0; i < 5; i++) {
    await expect(write(client)).rejects.toMatchObject({ outcome: 'rejected' });
    await nextTurn();
    await (await client.lock('a').acquire()).release();
  }
  const { kvs } = await connection.range(prefixRange(utf8('.holdfast/attempt/')));
  expect(kvs).toHaveLength(1);
});

describe('on an engine that scans deleted keys', () => {
  async function startReusing() {
    const engine = await openMemoryKv();
    const sent: TxnRequest[] = [];
    class Scanning extends ControlledEngine {
      override get capabilities(): Capabilities {
        return { ...engine.capabilities, scansDeletedKeys: true };
      }
      override txn(request: TxnRequest, options?: TxnOptions): Promise<TxnResult> {
        sent.push(request);
        return super.txn(request, options);
      }
    }
    const connection = new Scanning(engine);
    const client = await connect(connection);
    onTestFinished(() => engine.close());
    onTestFinished(() => client.close());
    // The first release frees no name.
    await client.lock('warm').run(() => {});
    return { engine, sent, connection, client, lock: client.lock('a') };
  }

  it('a lock uses its key again, and no copy of an earlier request changes the new claim', async () => {
    const { engine, sent, client, lock } = await startReusing();
    const first = await lock.acquire();
    await first.release();
    await client.counter('c').add(1);
    const earlier = [...sent];
    const second = await lock.acquire();
    expect(second.key).toEqual(first.key);
    for (const request of earlier) await engine.txn(request);
    await first.release();
    expect((await lock.inspect()).holder?.token).toBe(second.token);
  });

  it('the comparisons of a released grant stay false, whenever they were made', async () => {
    const { engine, lock } = await startReusing();
    for (const isEarly of [true, false]) {
      const grant = await lock.acquire();
      const early = isEarly ? grant.ownership() : undefined;
      await grant.release();
      await using _next = await lock.acquire();
      for (const compare of [[early ?? grant.ownership()], grant.ownerships()])
        expect((await engine.txn({ compare })).succeeded).toBe(false);
    }
  });

  it('a claim on several locks takes no name from the simple locks', async () => {
    const { client, lock } = await startReusing();
    const key = await lock.run(({ key }) => key);
    await client.locks(['p', 'q']).run(() => {});
    expect(await lock.run(({ key }) => key)).toEqual(key);
  });

  it('a holder that joins a long line again while it is read is not taken for the first', async () => {
    const { engine, client, lock } = await startReusing();
    // Leaves enough used attempt keys for the release, beside those of the waiters.
    const others = await Promise.all(['p', 'q', 'r'].map((name) => client.lock(name).tryAcquire()));
    for (const grant of others) await grant!.release();
    const first = await lock.acquire();
    for (let i = 0; i < 70; i++) lock.acquire().catch(() => {});
    await expect.poll(async () => (await lock.inspect()).waiters.length).toBe(70);
    const txn = async (request: TxnRequest): Promise<TxnResult> => {
      if (request.success!.length > 1) {
        await first.release();
        lock.acquire().catch(() => {});
        await expect.poll(async () => (await engine.range({ key: first.key })).count).toBe(1);
      }
      return await engine.txn(request);
    };
    const revisions = (await readClaims(txn, utf8('a/'))).kvs.map((kv) => kv.createRevision);
    expect(revisions).toEqual([...revisions].sort((a, b) => a - b));
  });

  it('a released claim that a restore has brought back is not granted again', async () => {
    const { engine, connection, lock } = await startReusing();
    const first = await lock.acquire();
    const { txn } = connection;
    // In the restored history, the release has not happened.
    connection.txn = () => {
      connection.txn = txn;
      return engine.txn({ success: [{ type: 'put', key: utf8('other') }] });
    };
    await first.release();
    expect((await lock.acquire()).token).toBeGreaterThan(first.token);
  });

  it('releases whose first copy was applied leave no further attempt keys', async () => {
    const { engine, connection, lock } = await startReusing();
    connection.txn = (request) => engine.txn(request).then(() => engine.txn(request));
    for (let i = 0; i < 10; i++) await lock.run(() => {});
    expect((await engine.range(prefixRange(utf8('.holdfast/attempt/')))).count).toBe(2);
  });

  it('a late release deletes no newer claim after an operator has deleted the attempt keys', async () => {
    const { engine, sent, client } = await startReusing();
    const earlier = [...sent];
    const grant = await client.lock('warm').acquire();
    await engine.txn({ success: [{ type: 'delete', ...prefixRange(utf8('.holdfast/attempt/')) }] });
    await engine.txn(earlier.at(-1)!);
    expect((await client.lock('warm').inspect()).holder?.token).toBe(grant.token);
  });

  it('a try that finds the lock taken leaves its name to the next claim', async () => {
    const { lock } = await startReusing();
    const keys = new Set<string>();
    for (let i = 0; i < 10; i++) {
      await using grant = await lock.acquire();
      keys.add(binaryString(grant.key));
      expect(await lock.tryAcquire()).toBeUndefined();
    }
    expect(keys.size).toBeLessThanOrEqual(2);
  });

  it('a release works although an operator has deleted the attempt keys', async () => {
    const { engine, lock } = await startReusing();
    await (await lock.acquire()).release();
    const grant = await lock.acquire();
    await engine.txn({ success: [{ type: 'delete', ...prefixRange(utf8('.holdfast/attempt/')) }] });
    await grant.release();
    expect((await lock.inspect()).holder).toBeUndefined();
  });
});

it.each(['lock', 'permit'])(
  'only the newest holder of a resumed %s passes its comparisons',
  async (kind) => {
    const { client } = await start();
    const recipe = kind === 'lock' ? client.lock('a') : client.semaphore('a', 1);
    const before = await recipe.acquire();
    const waiting = recipe.acquire();
    await nextTurn();
    await before.release();
    const grants: Grant[] = [await waiting];
    for (let i = 0; i < 3; i++) {
      const answers = await Promise.all(
        grants.map((one) => client.engine.txn({ compare: one.ownerships() })),
      );
      expect(answers.map(({ succeeded }) => succeeded)).toEqual([...Array(i).fill(false), true]);
      grants.push(await client.resume(await grants.at(-1)!.detach()));
    }
  },
);
