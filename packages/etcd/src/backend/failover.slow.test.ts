/** Tests what happens to a lock's queue when a client has to switch to another etcd member. */
import { connect, type LockClient } from 'holdfast';
import { describe, expect, it } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { etcdUrl, startEtcdCluster } from '#support/servers/etcd.ts';
import { startProxy } from '#support/servers/proxy.ts';

const LOCK = 'files/report';
const PATIENTLY = { timeout: 30_000 };

function connectAs(holder: string, url: string): Promise<LockClient> {
  return connect(url, { holder, ttl: '1m', log: () => {} });
}

async function listWaiters(locks: LockClient): Promise<(string | undefined)[]> {
  return (await locks.inspect(LOCK)).waiters.map(({ holder }) => holder);
}

describe.skipIf(!installed('etcd'))('with three etcd members', () => {
  it('a waiter keeps its place and its token when its member dies', async () => {
    await using cluster = await startEtcdCluster();
    const [doomed, ...others] = cluster.members;
    await using anna = await connectAs('anna', etcdUrl(...others));
    await using ben = await connectAs('ben', etcdUrl(doomed!, ...others));
    const held = await anna.acquire(LOCK);
    const waiting = ben.acquire(LOCK);
    await expect.poll(() => listWaiters(anna), PATIENTLY).toEqual(['ben']);
    const [request] = (await anna.inspect(LOCK)).waiters;

    await doomed!.kill();
    await held.release();
    expect((await waiting).token).toBe(request!.token);
  });

  it('a request whose response was lost is only queued once, when another member gets the retry', async () => {
    await using cluster = await startEtcdCluster();
    const [first, ...others] = cluster.members;
    await using proxy = await startProxy(first!.port);
    await using anna = await connectAs('anna', etcdUrl(...others));
    await using ben = await connectAs(
      'ben',
      etcdUrl({ url: `http://127.0.0.1:${proxy.port}` }, ...others),
    );
    const held = await anna.acquire(LOCK);
    proxy.loseResponses(new RegExp(LOCK), 1);
    proxy.target = undefined;

    const { promise: isQueued, resolve: onWait } = Promise.withResolvers<unknown>();
    const waiting = ben.acquire(LOCK, { onWait });
    await isQueued;
    expect(proxy.lostResponses).toBe(1);
    expect(await listWaiters(anna)).toEqual(['ben']);
    await held.release();
    await (await waiting).release();
    expect((await anna.inspect(LOCK)).holder).toBeUndefined();
  });
});
