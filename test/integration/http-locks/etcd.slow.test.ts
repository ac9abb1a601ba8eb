/** Tests the HTTP lock API on an etcd that requires logins. */
import { randomUUID } from 'node:crypto';
import { createServer } from 'node:http';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { listening } from '#support/listening.ts';
import { installed } from '#support/servers/daemon.ts';
import { type Etcd, startEtcd } from '#support/servers/etcd.ts';
import { PASSWORD, requireLogins } from '#support/servers/etcd-users.ts';
import { connect } from '../../../packages/holdfast/src/client/client.ts';
import { lockApiHandler, toNodeHandler } from '../../../packages/holdfast/src/http/index.ts';
import { Caller } from './caller.ts';
import { killWhileWaiting } from './killed-replica.ts';

describe.skipIf(!installed('etcd', 'etcdctl'))('with restricted etcd users', () => {
  const closing: (() => unknown)[] = [];
  let etcd: Etcd;
  let bob: Caller;
  let eve: Caller;

  async function connectAs(user: string) {
    const locks = await connect(`etcd://${user}:${PASSWORD}@127.0.0.1:${etcd.port}`);
    closing.push(() => locks.close());
    return locks;
  }

  async function startReplica(user: string): Promise<Caller> {
    const handler = lockApiHandler(await connectAs(user), { path: '/', authorize: () => true });
    return new Caller(await listening(createServer(toNodeHandler(handler)), closing));
  }

  beforeAll(async () => {
    etcd = await startEtcd({ args: ['--bcrypt-cost', '4'] });
    closing.push(() => etcd.stop());
    requireLogins(etcd, { bob: ['orders/', '.holdfast/'], eve: ['bills/', '.holdfast/'] });
    [bob, eve] = [await startReplica('bob'), await startReplica('eve')];
  });
  afterAll(async () => {
    for (const close of closing.reverse()) await close();
  });

  test('a replica only serves the locks that its user has permission for', async () => {
    const name = 'orders/1';
    const held = await bob.acquire({ name, ttlMs: 60_000 });
    expect(held).toMatchObject({ status: 200 });
    const responses = await Promise.all([
      eve.acquire({ name }),
      eve.inspect(name),
      eve.renew(held),
    ]);
    expect(responses).toMatchObject(Array(3).fill({ status: 403 }));
    expect(await bob.acquire({ name: 'bills/1' })).toMatchObject({ status: 403 });
    expect(await eve.acquire({ name: 'bills/1' })).toMatchObject({
      status: 200,
      grant: { backendId: held.grant.backendId },
    });
    expect(await bob.renew(held)).toMatchObject({ status: 200 });
    expect(await bob.release(held)).toEqual({ status: 200 });
  });

  test('a retry cancels the lock request that a killed replica left behind', async () => {
    const [body, key] = [{ name: 'orders/2', ttlMs: 600_000, waitMs: 30_000 }, randomUUID()];
    const first = await bob.acquire(body);
    vi.stubEnv('HOLDFAST_PASSWORD', PASSWORD);
    onTestFinished(() => void vi.unstubAllEnvs());
    await killWhileWaiting(`etcd://bob@127.0.0.1:${etcd.port}`, { body, key, observer: bob });
    await bob.release(first);
    expect(await bob.acquire(body, key)).toMatchObject({ grant: { generation: 0 } });
  });

  test('grants a lock that has megabytes of other keys under its name', async () => {
    const [name, locks] = ['orders/3', await connectAs('bob')];
    for (let batch = 0; batch < 100; batch++) {
      await locks.transact((transaction) => {
        for (let i = 0; i < 50; i++) transaction.put(`${name}/${batch}/${i}`.padEnd(500, 'x'), '');
      });
    }
    expect(await bob.acquire({ name })).toMatchObject({ status: 200 });
  });
});
