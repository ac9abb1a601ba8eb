/**
 * Tests that the permissions listed for each primitive in docs/reference/server.md allow that
 * primitive and no others.
 */

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { runOnce } from '../../../test/support/schedules.ts';
import { utf8 } from '../../holdfast/src/base/bytes.ts';
import { connect, type LockClient } from '../../holdfast/src/client/client.ts';
import { prefixEnd } from '../src/kv/model/range.ts';
import { AuthService } from '../src/wire/messages/methods.ts';
import { storedLockRequest } from './lock-request-keys.ts';
import { PASSWORDS, ServerFixture } from './security/server-fixture.ts';

const NAME = 'orders/42';
const PRIMITIVES: Readonly<Record<string, (client: LockClient) => Promise<unknown>>> = {
  lock: (client) => client.withLock(NAME, () => {}),
  'several locks': (client) => client.withLock([NAME], () => {}),
  'read-write lock': async (client) => {
    await client.readWriteLock(NAME).withReadLock(() => {});
    await client.readWriteLock(NAME).withWriteLock(() => {});
  },
  semaphore: (client) => client.semaphore(NAME, 2).run(() => {}),
  election: (client) => client.election(NAME).lead(() => {}),
  group: async (client) => (await client.group(NAME).join()).release(),
  counter: (client) => client.counter(NAME).add(1),
  stock: async (client) => {
    const stock = client.stock(NAME);
    await stock.release(await stock.share(0));
  },
  barrier: (client) => client.barrier(NAME).hold(),
  unique: (client) => client.unique(NAME).claim('ann'),
  cell: (client) => client.cell(NAME).compareAndSet(0, 'paid'),
  schedule: (client) => runOnce(client, NAME),
};

/** The prefixes of each primitive, from the table in the documentation. */
const documented = new Map(
  [
    ...readFileSync('docs/reference/server.md', 'utf8').matchAll(
      /^\| ([\w, -]+) \| (`[^|]*42.*`) \|$/gm,
    ),
  ].flatMap(([, primitives, prefixes]) =>
    primitives!
      .split(', ')
      .map(
        (primitive) => [primitive, prefixes!.split(', ').map((one) => one.slice(1, -1))] as const,
      ),
  ),
);

let fixture: ServerFixture;
beforeAll(async () => {
  fixture = await ServerFixture.openWithAccessControl();
  const root = await fixture.as('root');
  for (const [primitive, prefixes] of documented) {
    await root.unary(AuthService.UserAdd, { name: primitive, password: 'pw' });
    await root.unary(AuthService.RoleAdd, { name: primitive });
    for (const prefix of prefixes) {
      const key = utf8(prefix);
      const perm = { permType: 2, key, rangeEnd: prefixEnd(key) };
      await root.unary(AuthService.RoleGrantPermission, { name: primitive, perm });
    }
    await root.unary(AuthService.UserGrantRole, { user: primitive, role: primitive });
  }
});
afterAll(() => fixture[Symbol.asyncDispose]());

function connectAs(user: string, password = 'pw'): Promise<LockClient> {
  const address = `127.0.0.1:${fixture.server.port}`;
  return connect(`etcd://${encodeURIComponent(user)}:${password}@${address}`);
}

it('the documentation lists each primitive', () => {
  expect([...documented.keys()]).toEqual(Object.keys(PRIMITIVES));
});

it.each(Object.entries(PRIMITIVES))(
  'the listed permissions suffice for: %s',
  async (primitive, use) => {
    await using client = await connectAs(primitive);
    await use(client);
  },
);

it('an error names the prefixes of the primitive that was refused', async () => {
  await using client = await connectAs('lock');
  for (const [primitive, use] of Object.entries(PRIMITIVES)) {
    if (['lock', 'several locks', 'read-write lock', 'semaphore', 'cell'].includes(primitive))
      continue;
    const error = await use(client).catch((caught: unknown) => caught);
    expect(error).toMatchObject({ code: 'permission-denied', outcome: 'rejected' });
    expect(String(error)).toContain(JSON.stringify(documented.get(primitive)!.at(-1)).slice(0, -1));
    // With this permission, the user could end the locks of others.
    expect(String(error)).not.toContain('.holdfast/session/');
  }
});

it('a holder learns the reason of a forced release, and can acquire the lock again', async () => {
  await using holder = await connectAs('lock');
  await using operator = await connectAs('root', PASSWORDS.root);
  const { signal } = await holder.acquire(NAME);
  const ended = once(signal, 'abort');
  expect(await operator.forceRelease(NAME, { reason: 'stuck since noon' })).toBe(true);
  await ended;
  expect(String(signal.reason)).toContain('stuck since noon');
  await holder.withLock(NAME, () => {});
});

it("a holder notices that its key was deleted, even if it can't read another key on its lease", async () => {
  await using holder = await connectAs('lock');
  const grant = await holder.acquire(NAME);
  const { signal } = grant;
  const { key, lease } = await storedLockRequest(fixture.kv, grant);
  const ended = once(signal, 'abort');
  const other = { key: utf8('secret'), value: utf8(''), lease };
  await fixture.kv.txn({
    success: [
      { type: 'put', ...other },
      { type: 'delete', key },
    ],
  });
  await ended;
  expect(signal.reason).toMatchObject({ details: { reason: 'broken' } });
});
