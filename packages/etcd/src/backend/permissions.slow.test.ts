/**
 * Tests the backend as a restricted etcd user. Each user gets exactly the permissions that
 * docs/reference/etcd.md lists for one primitive.
 */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect, type LockClient } from 'holdfast';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { runOnce } from '#support/schedules.ts';
import { installed } from '#support/servers/daemon.ts';
import {
  type Etcd,
  etcdctl,
  etcdVersion,
  isEtcdAtLeast,
  startEtcd,
} from '#support/servers/etcd.ts';
import { readHealth } from '../client/health.ts';

const NAME = 'orders/42';
const PRIMITIVES: Readonly<Record<string, (locks: LockClient) => Promise<unknown>>> = {
  lock: (locks) => locks.withLock(NAME, () => {}),
  'several locks': (locks) => locks.withLock([NAME], () => {}),
  'read-write lock': async (locks) => {
    await locks.readWriteLock(NAME).withReadLock(() => {});
    await locks.readWriteLock(NAME).withWriteLock(() => {});
  },
  semaphore: (locks) => locks.semaphore(NAME, 2).run(() => {}),
  election: (locks) => locks.election(NAME).lead(() => {}),
  group: async (locks) => (await locks.group(NAME).join()).release(),
  counter: (locks) => locks.counter(NAME).add(1),
  stock: async (locks) => {
    const stock = locks.stock(NAME);
    await stock.release(await stock.share(0));
  },
  barrier: (locks) => locks.barrier(NAME).hold(),
  unique: (locks) => locks.unique(NAME).claim('ann'),
  cell: (locks) => locks.cell(NAME).update(() => 'paid'),
  schedule: (locks) => runOnce(locks, NAME),
};

/** Reads each primitive's key prefixes from the table in the documentation. */
function readDocumentedPrefixes(): Map<string, string[]> {
  const page = readFileSync('docs/reference/etcd.md', 'utf8');
  const rows = [...page.matchAll(/^\| ([\w, -]+) \| (`[^|]*42.*`) \|$/gm)];
  return new Map(
    rows.flatMap(([, primitives, cell]) => {
      const prefixes = cell!.split(', ').map((quoted) => quoted.slice(1, -1));
      return primitives!.split(', ').map((primitive) => [primitive, prefixes] as const);
    }),
  );
}

const documented = readDocumentedPrefixes();

test('the documentation lists the prefixes of every primitive', () => {
  expect([...documented.keys()]).toEqual(Object.keys(PRIMITIVES));
});

describe.skipIf(!installed('etcd', 'etcdctl'))('a restricted user', () => {
  let etcd: Etcd;

  function addUser(name: string, prefixes: readonly string[]): void {
    etcdctl(etcd, 'user', 'add', `${name}:secret`);
    etcdctl(etcd, 'role', 'add', name);
    etcdctl(etcd, 'user', 'grant-role', name, name);
    const grant = (...args: string[]) => etcdctl(etcd, 'role', 'grant-permission', name, ...args);
    grant('read', '.holdfast/epoch');
    grant('readwrite', '.holdfast/backend-id');
    for (const prefix of ['.holdfast/session/', ...prefixes])
      grant('--prefix', 'readwrite', prefix);
  }

  function connectAs(user: string): Promise<LockClient> {
    return connect(`etcd://${encodeURIComponent(user)}:secret@127.0.0.1:${etcd.port}`);
  }

  beforeAll(async () => {
    etcd = await startEtcd({ args: ['--bcrypt-cost', '4'] });
    for (const [primitive, prefixes] of documented) addUser(primitive, prefixes);
    addUser('all orders', ['orders/']);
    addUser('demoted', ['kept/', 'revoked/', 'fresh/']);
    addUser('root', []);
    etcdctl(etcd, 'auth', 'enable');
  });

  afterAll(() => etcd?.stop());

  test.each(Object.entries(PRIMITIVES))(
    'can use a %s with the documented permissions',
    async (primitive, use) => {
      await using locks = await connectAs(primitive);
      await use(locks);
    },
  );

  test.each(['election', 'group', 'counter', 'stock', 'barrier', 'unique', 'schedule'])(
    'is told which prefix is missing for a %s',
    async (primitive) => {
      await using locks = await connectAs('lock');
      await expect(PRIMITIVES[primitive]!(locks)).rejects.toMatchObject({
        code: 'permission-denied',
        outcome: 'rejected',
        message: expect.stringContaining(`"${documented.get(primitive)!.at(-1)}`),
      });
    },
  );

  // Older etcd releases don't check permissions inside the nested transactions that a batch uses.
  test('is denied a forbidden lock without affecting the allowed locks in the same batch', async () => {
    await using locks = await connectAs('all orders');
    const names = Array.from({ length: 100 }, (_, at) => (at === 5 ? 'secret' : `orders/${at}`));
    const results = await Promise.all(
      names.map((name) => locks.withLock(name, ({ token }) => token).catch(({ code }) => code)),
    );
    expect(results).toEqual(
      names.map((name) => (name === 'secret' ? 'permission-denied' : expect.any(Number))),
    );
    expect(results[98]).toBe(results[99]);
  });

  test('learns the reason for a forced release, and can acquire the lock again', async () => {
    await using holder = await connectAs('lock');
    await using operator = await connectAs('root');
    const { signal } = await holder.acquire(NAME);
    const lost = once(signal, 'abort');
    expect(await operator.forceRelease(NAME, { reason: 'stuck since noon' })).toBe(true);
    await lost;
    expect(String(signal.reason)).toContain('stuck since noon');
    await holder.withLock(NAME, () => {});
  });

  test('is told why it loses its other locks when its access to a held lock is revoked', async ({
    skip,
  }) => {
    skip(
      !isEtcdAtLeast('3.5.30'),
      "older etcd doesn't check a lease's other keys (npm run newer-etcd)",
    );
    await using locks = await connectAs('demoted');
    const { signal, token } = await locks.acquire('kept');
    await locks.acquire('revoked');
    const lost = once(signal, 'abort');
    const revoke = ['role', 'revoke-permission', 'demoted', '--prefix', 'revoked/'];
    etcdctl(etcd, '--user', 'root:secret', ...revoke);

    await expect(locks.acquire('fresh')).rejects.toMatchObject({
      code: 'permission-denied',
      message: expect.stringContaining('other locks that this client holds'),
    });
    await lost;
    expect(signal.reason).toMatchObject({
      code: 'lock-lost',
      message: expect.stringContaining('one of its permissions was revoked'),
      cause: { code: 'permission-denied' },
    });
    expect((await locks.acquire('kept')).token).toBeGreaterThan(token);
  });

  test("can read etcd's version for doctor", async () => {
    const { version } = await readHealth(`etcd://lock:secret@127.0.0.1:${etcd.port}`);
    expect(version).toBe(etcdVersion());
  });

  test('notices when another etcd client deletes its key', async () => {
    await using holder = await connectAs('lock');
    const { signal } = await holder.acquire(NAME);
    const lost = once(signal, 'abort');
    etcdctl(etcd, '--user', 'root:secret', 'del', '--prefix', `${NAME}/`);
    await lost;
    expect(signal.reason).toMatchObject({ details: { reason: 'broken' } });
  });
});
