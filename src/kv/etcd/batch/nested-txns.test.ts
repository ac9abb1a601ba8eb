/** Several transactions in one request on a real etcd have the same results as one by one. */
import { spawnSync } from 'node:child_process';
import { setTimeout as pause } from 'node:timers/promises';
import { describe, expect, it, onTestFinished } from 'vitest';
import { locate } from '../../../../scripts/packages.mjs';
import { installed } from '../../../../test/support/servers/daemon.ts';
import { type Etcd, startEtcd } from '../../../../test/support/servers/etcd.ts';
import { startProxy } from '../../../../test/support/servers/proxy.ts';
import { binaryString, text, utf8 } from '../../../base/bytes.ts';
import { type Random, seededRandom } from '../../../base/random.ts';
import { Client } from '../../../client/client.ts';
import { open } from '../../../kv/etcd/open.ts';
import { HoldfastError } from '../../../model/errors.ts';
import type { Kv } from '../../contract.ts';
import { prefixRange } from '../../model/range.ts';
import type {
  Compare,
  KeyValue,
  Operation,
  OperationResult,
  TxnRequest,
  TxnResult,
} from '../../model/transaction.ts';
import type { EtcdOptions } from '../config.ts';

const seed = Date.now() % 2 ** 31;
const SHARE = { shareRevision: true } as const;

/** For the test in which many clients compete for locks. */
const [CLIENTS, WORKERS, TURNS] = [3, 24, 40];

async function server(args: readonly string[] = []): Promise<Etcd> {
  const started = await startEtcd({ args });
  onTestFinished(() => started.stop());
  return started;
}

async function engineAt(port: number | string, options: EtcdOptions = {}): Promise<Kv> {
  const at = typeof port === 'number' ? `127.0.0.1:${port}` : port;
  const engine = await open(`etcd://${at}`, options);
  onTestFinished(() => engine.close());
  return engine;
}

/** A key below all others, which no range contains. */
const FIRST = '0';

/** Starts a request, so that the next transactions of this event-loop turn are sent in one batch. */
async function together<T>(engine: Kv, calls: () => readonly Promise<T>[]) {
  const first = engine.txn({ success: [{ type: 'put', key: utf8(FIRST) }] }, SHARE);
  first.catch(() => {});
  return await Promise.allSettled(calls());
}

function put(engine: Kv, key: string, value = ''): Promise<TxnResult> {
  return engine.txn({ success: [{ type: 'put', key: utf8(key), value: utf8(value) }] }, SHARE);
}

function codeOf(result: PromiseSettledResult<TxnResult>): string {
  if (result.status === 'fulfilled') return 'done';
  const { code, outcome } = HoldfastError.from(result.reason);
  return `${code} ${outcome}`;
}

function etcdctl(etcd: Etcd, ...args: readonly string[]): void {
  const { status, stderr } = spawnSync(
    locate('etcdctl') ?? 'etcdctl',
    ['--endpoints', etcd.url, ...args],
    { env: { ...process.env, ETCDCTL_API: '3' }, encoding: 'utf8', timeout: 30_000 },
  );
  if (status !== 0) throw new Error(`etcdctl ${args.join(' ')}: ${stderr}`);
}

const KEYS = [...'abcdefghijkl'].flatMap((x) => [...'123456'].map((y) => x + y));

/** Random transactions. Each writes its own name, so that a value identifies its writer. */
class Maker {
  readonly #random: Random;
  readonly #lease: bigint;

  constructor(random: Random, lease: bigint) {
    this.#random = random;
    this.#lease = lease;
  }

  txn(name: string): TxnRequest {
    // Refusals must not depend on the order of the transactions.
    if (this.#upTo(60) === 0) return { success: [this.#refused()] };
    return this.#level(name, 2);
  }

  #upTo(count: number): number {
    return Math.floor(this.#random.next() * count);
  }

  #key(): Uint8Array {
    return utf8(KEYS[this.#upTo(KEYS.length)]!);
  }

  #range(): { key: Uint8Array; end?: Uint8Array } {
    const key = this.#key();
    const kind = this.#upTo(80);
    if (kind === 0) return { key, end: Uint8Array.of(0) };
    if (kind < 3) return { key, end: this.#key() };
    return kind < 20 ? { key, end: utf8(`${text(key)[0]}9`) } : { key };
  }

  #refused(): Operation {
    return [
      { type: 'put', key: this.#key(), lease: 1n } as const,
      { type: 'put', key: utf8('never there'), ignoreValue: true } as const,
      { type: 'range', key: this.#key(), revision: 2 ** 40 } as const,
      { type: 'put', key: utf8('never there'), ignoreLease: true, value: utf8('x') } as const,
    ][this.#upTo(4)]!;
  }

  #level(name: string, depth: number): TxnRequest {
    return {
      compare: this.#list(1, () => this.#compare()),
      success: [this.#operation(name, 0), ...this.#list(1, () => this.#operation(name, depth))],
      failure: this.#list(2, () => this.#operation(name, depth)),
    };
  }

  #list<T>(count: number, make: () => T): T[] {
    return Array.from({ length: this.#upTo(count + 1) }, make);
  }

  #compare(): Compare {
    const range = this.#range();
    const result = (['=', '!=', '<', '>'] as const)[this.#upTo(4)]!;
    const kind = this.#upTo(4);
    if (kind === 0) return { ...range, target: 'create', result: '=', value: 0 };
    if (kind === 1) return { ...range, target: 'mod', result: '>', value: 0 };
    if (kind === 2) return { ...range, target: 'lease', result, value: this.#lease };
    return { ...range, target: 'version', result, value: this.#upTo(3) };
  }

  #operation(name: string, depth: number): Operation {
    const value = utf8(name);
    const prevKv = this.#upTo(2) === 0;
    const kind = this.#upTo(depth > 0 ? 8 : 6);
    if (kind < 2) return { type: 'put', key: this.#key(), value, prevKv };
    if (kind === 2) return { type: 'put', key: this.#key(), value, prevKv, lease: this.#lease };
    if (kind === 3) return { type: 'delete', ...this.#range(), prevKv };
    if (kind < 6) return { type: 'range', ...this.#range(), limit: this.#upTo(3) };
    return { type: 'txn', ...this.#level(name, depth - 1) };
  }
}

/** The results without revisions, which differ in a batch. */
function seen(results: readonly OperationResult[]): unknown {
  return results.map((result) => {
    switch (result.type) {
      case 'put':
        return ['put', result.prevKv && pair(result.prevKv)];
      case 'delete':
        return ['delete', result.deleted, result.prevKvs.map(pair)];
      case 'range':
        return ['range', result.count, result.more, result.kvs.map(pair)];
      default:
        return ['txn', result.succeeded, seen(result.results)];
    }
  });
}

function pair({ key, value, version, lease }: KeyValue): string {
  return `${text(key)}=${text(value)} v${version} ${lease > 0n ? 'leased' : ''}`;
}

function verdict(result: PromiseSettledResult<TxnResult>): unknown {
  if (result.status === 'rejected') return codeOf(result);
  return [result.value.succeeded, seen(result.value.results)];
}

function changed(results: readonly OperationResult[]): boolean {
  return results.some(
    (result) =>
      result.type === 'put' ||
      (result.type === 'delete' && result.deleted > 0) ||
      (result.type === 'txn' && changed(result.results)),
  );
}

describe.skipIf(!installed('etcd', 'etcdctl'))('with a real etcd', () => {
  it(`random transactions have the same results in a batch as one by one (seed ${seed})`, async () => {
    const shared = await engineAt((await server()).port);
    const single = await engineAt((await server()).port, { shareRevisions: false });
    const lease = (await shared.grantLease({ id: 77n, ttlMs: 600_000 })).id;
    await single.grantLease({ id: 77n, ttlMs: 600_000 });
    const make = new Maker(seededRandom(seed), lease);
    const count = { committed: 0, refused: 0 };
    /** The names of the committed transactions, by their revision. */
    const written = new Map<number, Set<string>>();
    for (let round = 0; round < 40; round++) {
      const requests = Array.from({ length: 24 }, (_, i) => make.txn(`${round}.${i}`));
      const results = await together(shared, () => requests.map((one) => shared.txn(one, SHARE)));
      await put(single, FIRST);
      for (const at of inOrder(results)) {
        const result = results[at]!;
        const [alone] = await Promise.allSettled([single.txn(requests[at]!)]);
        expect(verdict(result), `transaction ${at} of round ${round}`).toEqual(verdict(alone!));
        if (result.status === 'rejected') count.refused++;
        else if (changed(result.value.results)) {
          count.committed++;
          const { revision } = result.value.header;
          written.set(revision, (written.get(revision) ?? new Set()).add(`${round}.${at}`));
        }
      }
      const [ours, theirs] = await Promise.all(
        [shared, single].map((engine) => engine.range(prefixRange(utf8('')))),
      );
      expect(ours!.kvs.map(pair)).toEqual(theirs!.kvs.map(pair));
    }
    for (const [revision, names] of written) await expectWritten(shared, names, revision);
    expect(count.committed).toBeGreaterThan(1.5 * written.size);
    expect(count.refused).toBeGreaterThan(5);
  }, 120_000);

  it('a refusal affects only its own transaction', async () => {
    const engine = await engineAt((await server()).port);
    for (let i = 0; i < 5; i++) await put(engine, 'x');
    await engine.compact(4);
    const watch = engine.watch({ ...prefixRange(utf8('')), startRevision: 7 });
    await watch.created;
    const requests: TxnRequest[] = [
      { success: [{ type: 'put', key: utf8('1') }] },
      { success: [{ type: 'put', key: utf8('2'), lease: 4_711n }] },
      { success: [{ type: 'put', key: utf8('3'), ignoreValue: true }] },
      {
        success: [
          { type: 'put', key: utf8('4') },
          { type: 'range', key: utf8('x'), revision: 2 },
        ],
      },
      {
        success: [
          { type: 'put', key: utf8('5') },
          { type: 'range', key: utf8('x'), revision: 99 },
        ],
      },
      { success: [{ type: 'put', key: utf8('6') }] },
    ];
    const results = await together(engine, () => requests.map((one) => engine.txn(one, SHARE)));
    expect(results.map(codeOf)).toEqual([
      ...['done', 'lease-not-found rejected', 'key-not-found rejected'],
      ...['compacted rejected', 'future-revision rejected', 'done'],
    ]);
    // Each accepted transaction was applied once, and the refused ones changed nothing.
    await put(engine, 'last');
    const told: string[] = [];
    for await (const { events } of watch) {
      told.push(...events.map(({ kv }) => text(kv.key)));
      if (told.includes('last')) break;
    }
    expect(told.sort()).toEqual([FIRST, '1', '6', 'last']);
  });

  it('a watch reports all changes of one revision together', async () => {
    const engine = await engineAt((await server()).port);
    const watch = engine.watch(prefixRange(utf8('k')));
    await watch.created;
    const keys = Array.from({ length: 30 }, (_, i) => `k${i}`);
    await together(engine, () => keys.map((key) => put(engine, key)));
    const step = await watch[Symbol.asyncIterator]().next();
    const events = step.done ? [] : step.value.events;
    expect(events.map(({ kv }) => text(kv.key)).sort()).toEqual(keys.sort());
    expect(new Set(events.map(({ kv }) => kv.modRevision)).size).toBe(1);
  });

  it('a lost answer is unknown for all, and nothing is sent twice', async () => {
    const etcd = await server();
    const proxy = await startProxy(etcd.port);
    onTestFinished(() => proxy.close());
    const engine = await engineAt(proxy.port);
    const keys = Array.from({ length: 10 }, (_, i) => `k${i}`);
    await put(engine, 'warm');
    await etcd.stopProcess();
    const results = together(engine, () => keys.map((key) => put(engine, key)));
    // They are sent after 10 ms without an answer to the request before them.
    await pause(200);
    proxy.cut();
    expect(new Set((await results).map(codeOf))).toEqual(new Set(['unavailable unknown']));
    etcd.signal('SIGCONT');
    await put(engine, 'after');
    const { kvs } = await (await engineAt(etcd.port)).range(prefixRange(utf8('k')));
    // All of them are applied, or none. A repeated request would show in the version.
    expect([0, keys.length]).toContain(kvs.length);
    expect(
      new Set(kvs.map(({ version, modRevision }) => `${version} at ${modRevision}`)).size,
    ).toBe(kvs.length > 0 ? 1 : 0);
    expect(kvs.every(({ version }) => version === 1)).toBe(true);
  });

  it('after the era was raised, no grant in a batch gets an old token', async () => {
    const etcd = await server();
    const [one, other] = [await engineAt(etcd.port), await engineAt(etcd.port)];
    const { id } = await one.grantLease({ ttlMs: 60_000 });
    await other.raiseEra(3);
    const claim = (key: string): TxnRequest => ({
      compare: [{ key: utf8(key), target: 'create', result: '=', value: 0 }],
      success: [{ type: 'put', key: utf8(key), lease: id }],
    });
    const results = await together(one, () =>
      ['a', 'b', 'c'].map((key) => one.txn(claim(key), SHARE)),
    );
    const headers = results.map((result) =>
      result.status === 'fulfilled' ? result.value.header : undefined,
    );
    expect(headers.map((header) => header?.era)).toEqual([3, 3, 3]);
    expect(new Set(headers.map((header) => header?.revision)).size).toBe(1);
  });

  it('a batch is as large as the server allows', async () => {
    const engine = await engineAt((await server(['--max-txn-ops', '16'])).port, {
      operationsMax: 16,
    });
    const { id } = await engine.grantLease({ ttlMs: 60_000 });
    const claim = (name: string): TxnRequest => {
      const key = utf8(name);
      const nested: Operation = {
        type: 'txn',
        success: [
          { type: 'put', key },
          { type: 'range', key },
        ],
      };
      const compare: Compare[] = [{ key, target: 'create', result: '=', value: 0 }];
      return { compare, success: [{ type: 'put', key, lease: id }], failure: [nested] };
    };
    const names = Array.from({ length: 60 }, (_, i) => `k${i}`);
    const results = await together(engine, () =>
      names.map((name) => engine.txn(claim(name), SHARE)),
    );
    const revisions = results.map((result) =>
      result.status === 'fulfilled' ? result.value.header.revision : 0,
    );
    expect(revisions).not.toContain(0);
    // One operation for the batch and three for the nesting of a claim. After a refusal, each would have been
    // sent alone.
    expect(new Set(revisions).size).toBe(60 / 12);
  });

  it('with no space left, puts in a batch are refused, and deletes still free space', async (context) => {
    const engine = await engineAt((await server(['--quota-backend-bytes', '4000000'])).port);
    await put(engine, 'old');
    const filler = 'x'.repeat(400_000);
    const filled = async (): Promise<string> => {
      // The server checks its size ten times a second.
      for (let i = 0; i < 200; i++) {
        const [result] = await Promise.allSettled([put(engine, `filler${i}`, filler)]);
        if (codeOf(result!) !== 'done') return codeOf(result!);
      }
      return 'never';
    };
    expect(await filled()).toBe('no-space unknown');
    const del: TxnRequest = { success: [{ type: 'delete', key: utf8('old') }] };
    const results = await together(engine, () => [
      ...['a', 'b', 'c'].map((key) => put(engine, key)),
      engine.txn(del, SHARE),
    ]);
    expect(results.map(codeOf)).toEqual([...Array(3).fill('no-space unknown'), 'done']);
    const nested: Operation = { type: 'txn', success: [{ type: 'put', key: utf8('hole') }] };
    const [bare] = await Promise.allSettled([engine.txn({ success: [nested] })]);
    if (codeOf(bare!) !== 'done') context.skip('this etcd looks into nested transactions');
  });

  it('a client with restricted rights sends transactions one by one by default', async (context) => {
    const etcd = await server();
    etcdctl(etcd, 'user', 'add', 'root:secret');
    etcdctl(etcd, 'user', 'grant-role', 'root', 'root');
    etcdctl(etcd, 'user', 'add', 'jo:secret');
    etcdctl(etcd, 'role', 'add', 'own');
    etcdctl(etcd, 'role', 'grant-permission', '--prefix', 'own', 'readwrite', 'jo/');
    etcdctl(etcd, 'role', 'grant-permission', 'own', 'readwrite', '.holdfast/era');
    etcdctl(etcd, 'user', 'grant-role', 'jo', 'own');
    etcdctl(etcd, 'auth', 'enable');
    const at = `jo:secret@127.0.0.1:${etcd.port}`;
    const keys = ['jo/1', 'jo/2', 'secret/1', 'jo/3'];
    const tried = async (options: EtcdOptions): Promise<string[]> => {
      const engine = await engineAt(at, options);
      await put(engine, 'jo/0');
      void put(engine, 'jo/first').catch(() => {});
      return (await Promise.allSettled(keys.map((key) => put(engine, key)))).map(codeOf);
    };
    const right = ['done', 'done', 'permission-denied rejected', 'done'];
    expect(await tried({})).toEqual(right);
    const asked = await tried({ shareRevisions: true });
    if (asked[2] !== 'done') context.skip('this etcd looks into nested transactions');
  });

  it('a lock uses one key again and again, because etcd scans deleted ones', async () => {
    await using client = new Client(await engineAt((await server()).port), { ttl: 20_000 });
    const keyOfCycle = () => client.lock('again').run(({ key }) => key);
    await keyOfCycle();
    expect(await keyOfCycle()).toEqual(await keyOfCycle());
  });

  it('locks with different names can share revisions, and the claims of one queue cannot', async () => {
    const engine = await engineAt((await server()).port);
    const client = new Client(engine, { ttl: 20_000 });
    onTestFinished(() => client.close());
    await (await client.lock('warm').acquire()).release();
    const names = Array.from({ length: 32 }, (_, i) => `n${i}`);
    const plain = await Promise.all(names.map((name) => client.lock(name).acquire()));
    const readers = await Promise.all(names.map(() => client.readWriteLock('rw').acquire('read')));
    const members = await Promise.all(names.map(() => client.group('g').join()));
    const different = (grants: readonly { readonly token: number }[]): number =>
      new Set(grants.map(({ token }) => token)).size;
    expect(different(plain)).toBeLessThan(names.length);
    expect([readers, members].map(different)).toEqual(Array(2).fill(names.length));
  });

  it('locks change hands between many clients without a long wait, and their tokens only rise', async () => {
    const etcd = await server();
    const last = new Map<string, number>();
    const sessions = new Set<unknown>();
    let cycles = 0;
    const work = async (client: Client, worker: number): Promise<void> => {
      for (let i = 0; i < TURNS && sessions.size <= CLIENTS; i++) {
        const name = `line${(i * 7 + worker) % 40}`;
        await client.lock(name).run(({ token, session }) => {
          expect(token, name).toBeGreaterThan(last.get(name) ?? 0);
          last.set(name, token);
          sessions.add(session);
          cycles++;
        });
      }
    };
    const clients = await Promise.all(
      Array.from({ length: CLIENTS }, async () => {
        const client = new Client(await engineAt(etcd.port), {});
        onTestFinished(() => client.close());
        return client;
      }),
    );
    await Promise.all(
      clients.flatMap((client) => Array.from({ length: WORKERS }, (_, i) => work(client, i))),
    );
    // A client that gives up its session leaves claims behind. Others wait for them until the lease ends.
    expect(sessions.size).toBe(CLIENTS);
    expect(cycles).toBe(CLIENTS * WORKERS * TURNS);
  }, 60_000);
});

/** Sorts by revision, and within one revision puts writes before reads. */
function inOrder(results: readonly PromiseSettledResult<TxnResult>[]): number[] {
  const place = (at: number): number => {
    const result = results[at]!;
    if (result.status === 'rejected') return 0;
    const { header, results: own } = result.value;
    return 2 * header.revision + (changed(own) ? 0 : 1);
  };
  return [...results.keys()].sort((a, b) => place(a) - place(b));
}

/** Checks that each remaining value of these transactions has the revision that its transaction reported. */
async function expectWritten(
  engine: Kv,
  names: ReadonlySet<string>,
  revision: number,
): Promise<void> {
  const { kvs } = await engine.range({ ...prefixRange(utf8('')), revision });
  const own = kvs.filter(({ value }) => names.has(binaryString(value)));
  expect(own.every(({ modRevision }) => modRevision === revision)).toBe(true);
}
