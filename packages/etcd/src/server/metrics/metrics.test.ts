import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { eventually } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { connect } from '../../../../holdfast/src/client/client.ts';
import { KvWrapper } from '../../../test/kv/kv-wrapper.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { KVService, LockService, WatchService } from '../../wire/messages/methods.ts';
import { GrpcClient } from '../../wire/net/client/grpc-client.ts';
import { type RunningServer, type ServeOptions, serve } from '../serve.ts';

let kv: Kv;
const closing: (() => Promise<unknown>)[] = [];

beforeEach(async () => {
  kv = await openMemoryKv();
  closing.push(() => kv.close());
});

afterEach(async () => {
  for (const close of closing.splice(0).reverse()) await close();
});

async function serving(options: Partial<ServeOptions> = {}): Promise<RunningServer> {
  const server = await serve({ kv, listen: { port: 0 }, ...options });
  closing.push(() => server.close());
  return server;
}

function clientOf(server: RunningServer): GrpcClient {
  const client = new GrpcClient({ port: server.port });
  closing.push(async () => client.destroy());
  return client;
}

async function read(server: RunningServer): Promise<string> {
  return await (await fetch(`${server.url}/metrics`)).text();
}

/** The value of one series; undefined if the server does not report it. */
async function value(server: RunningServer, series: string): Promise<number | undefined> {
  const line = (await read(server)).split('\n').find((text) => text.startsWith(`${series} `));
  return line === undefined ? undefined : Number(line.slice(series.length + 1));
}

describe('calls', () => {
  const RANGE = '{grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Range"';

  test('are counted by method and code, as etcd counts them', async () => {
    const server = await serving();
    const client = clientOf(server);
    await client.unary(KVService.Range, { key: utf8('a') });
    await client.unary(KVService.Range, { key: utf8('a') });
    await client.unary(KVService.Range, { key: utf8('') }).catch(() => {});
    expect(await value(server, `grpc_server_handled_total${RANGE},grpc_code="OK"}`)).toBe(2);
    const refused = `grpc_server_handled_total${RANGE},grpc_code="InvalidArgument"}`;
    expect(await value(server, refused)).toBe(1);
    expect(await value(server, `grpc_server_started_total${RANGE}}`)).toBe(3);
    const took = 'holdfast_call_seconds_count{method="/etcdserverpb.KV/Range"}';
    expect(await value(server, took)).toBe(3);
  });

  test('with a stream are counted as started at once, and as handled at their end', async () => {
    const server = await serving();
    const client = clientOf(server);
    const labels = '{grpc_type="bidi_stream",grpc_service="etcdserverpb.Watch",grpc_method="Watch"';
    // One watch is the server's own, on users and roles.
    await eventually(async () => (await value(server, 'holdfast_watchers')) === 1, 'its own watch');
    const watch = client.stream(WatchService.Watch);
    watch.send({ createRequest: { key: utf8('a') } });
    // Leaving a `for await` loop would end the call.
    await watch.responses()[Symbol.asyncIterator]().next();
    expect(await value(server, `grpc_server_started_total${labels}}`)).toBe(1);
    expect(await read(server)).not.toContain(`grpc_server_handled_total${labels}`);
    expect(await value(server, 'holdfast_watchers')).toBe(2);
    client.destroy();
    await eventually(
      async () => (await read(server)).includes(`grpc_server_handled_total${labels}`),
      'the end of the stream',
    );
    expect(await value(server, 'holdfast_watchers')).toBe(1);
  });

  test('count received and sent bytes', async () => {
    const server = await serving();
    const client = clientOf(server);
    const received = 'etcd_network_client_grpc_received_bytes_total';
    await client.unary(KVService.Put, { key: utf8('a'), value: new Uint8Array(10_000) });
    const bytesWhileOpen = await value(server, received);
    expect(bytesWhileOpen).toBeGreaterThan(10_000);
    client.destroy();
    // The connection that reads the metrics remains.
    await eventually(async () => (await value(server, 'holdfast_connections')) === 1, 'its end');
    expect(await value(server, received)).toBeGreaterThanOrEqual(bytesWhileOpen!);
    expect(await value(server, 'etcd_network_client_grpc_sent_bytes_total')).toBeGreaterThan(0);
  });
});

describe('locks', () => {
  test('are never named in a metric, nor are keys', async () => {
    const server = await serving();
    const client = clientOf(server);
    const name = utf8('a-name-like-no-other');
    await kv.grantLease({ id: 7n, ttlMs: 60_000 });
    await client.unary(LockService.Lock, { name, lease: 7n });
    await client.unary(KVService.Put, { key: utf8('a-key-like-no-other') });
    const locks = await connect(`etcd://127.0.0.1:${server.port}`);
    await locks.withLock('a-name-like-no-other-either', () => undefined);
    await locks.close();
    expect(await read(server)).not.toContain('like-no-other');
  });
});

describe('leases', () => {
  test('are counted while live, when expired and when renewed late', async () => {
    const clock = new ManualClock();
    const store = await openMemoryKv({ clock });
    closing.push(() => store.close());
    const server = await serving({ kv: store });
    await store.grantLease({ id: 7n, ttlMs: 9_000 });
    await store.grantLease({ id: 8n, ttlMs: 60_000 });
    expect(await value(server, 'holdfast_leases')).toBe(2);
    clock.advance(3_000);
    await store.keepAlive(7n);
    expect(await value(server, 'holdfast_renew_late_total')).toBe(0);
    clock.advance(7_000);
    await store.keepAlive(7n);
    expect(await value(server, 'holdfast_renew_late_total')).toBe(1);
    expect(await value(server, 'holdfast_lease_expired_total')).toBe(0);
    clock.advance(9_001);
    await eventually(async () => {
      clock.advance(1);
      return (await value(server, 'holdfast_leases')) === 1;
    }, 'the expiry');
    expect(await value(server, 'holdfast_lease_expired_total')).toBe(1);
    await store.revokeLease(8n);
    expect(await value(server, 'holdfast_leases')).toBe(0);
    expect(await value(server, 'holdfast_lease_expired_total')).toBe(1);
  });
});

describe('the store', () => {
  test('reports its revision, its size and its commits', async () => {
    const server = await serving();
    const client = clientOf(server);
    for (const key of ['a', 'b', 'c']) await client.unary(KVService.Put, { key: utf8(key) });
    const { header } = await kv.status();
    expect(await value(server, 'holdfast_revision')).toBe(header.revision);
    expect(await value(server, 'etcd_server_proposals_committed_total')).toBe(header.revision);
    expect(await value(server, 'etcd_mvcc_db_total_size_in_bytes')).toBeGreaterThan(0);
    const commits = await value(server, 'holdfast_store_commit_seconds_count');
    expect(commits).toBeGreaterThanOrEqual(3);
    const etcdCommits = 'etcd_disk_backend_commit_duration_seconds_count';
    expect(await value(server, etcdCommits)).toBe(commits);
  });

  test('reports the revision of transactions and reads, too', async () => {
    const server = await serving();
    const client = clientOf(server);
    const key = utf8('a');
    const written = await client.unary(KVService.Txn, { success: [{ requestPut: { key } }] });
    expect(await value(server, 'holdfast_revision')).toBe(written.header?.revision);
    const { header } = await kv.txn({ success: [{ type: 'put', key }] });
    await client.unary(KVService.Range, { key });
    expect(await value(server, 'holdfast_revision')).toBe(header.revision);
  });

  test('reports how far the slowest watch is behind', async () => {
    const server = await serving();
    for (let i = 0; i < 5; i++) await kv.txn({ success: [{ type: 'put', key: utf8('a') }] });
    expect(await value(server, 'holdfast_watch_lag_revisions')).toBe(0);
    const { header } = await kv.status();
    const watch = kv.watch({ key: utf8('a'), startRevision: header.revision - 3 });
    expect(await value(server, 'holdfast_watch_lag_revisions')).toBe(4);
    for await (const { events } of watch) if (events.length > 0) break;
    expect(await value(server, 'holdfast_watch_lag_revisions')).toBe(0);
  });

  test('reports no leader and omits the metrics of a remote store while it is unreachable', async () => {
    const server = await serving();
    let reachable = true;
    let leader = 1n;
    class RemoteKv extends KvWrapper {
      override async status(): ReturnType<Kv['status']> {
        if (!reachable) throw new Error('gone');
        return { ...(await super.status()), leader };
      }
    }
    const gateway = await serving({ kv: new RemoteKv(kv) });
    const hasLeader = 'etcd_server_has_leader';
    const changes = 'etcd_server_leader_changes_seen_total';
    expect([await value(server, hasLeader), await value(gateway, hasLeader)]).toEqual([1, 1]);
    expect(await value(gateway, 'holdfast_leases')).toBeUndefined();
    reachable = false;
    expect(await value(gateway, hasLeader)).toBe(0);
    expect(await value(gateway, 'etcd_mvcc_db_total_size_in_bytes')).toBeUndefined();
    expect(await value(gateway, 'holdfast_alarm{alarm="no-space"}')).toBeUndefined();
    reachable = true;
    leader = 2n;
    expect([await value(gateway, hasLeader), await value(gateway, changes)]).toEqual([1, 1]);
    expect(await value(server, changes)).toBe(0);
  });

  test('reports its alarms', async () => {
    const server = await serving();
    expect(await value(server, 'holdfast_alarm{alarm="no-space"}')).toBe(0);
    await kv.operator!.arm('no-space');
    expect(await value(server, 'holdfast_alarm{alarm="no-space"}')).toBe(1);
  });
});

describe('the process', () => {
  test('reports memory, CPU time and file descriptors', async () => {
    const server = await serving();
    const resident = await value(server, 'process_resident_memory_bytes');
    expect(resident).toBeGreaterThan(10 * 2 ** 20);
    expect(await value(server, 'process_cpu_seconds_total')).toBeGreaterThan(0);
    const started = (await value(server, 'process_start_time_seconds'))!;
    expect(Math.abs(started - Date.now() / 1_000)).toBeLessThan(60);
    if (process.platform === 'linux') {
      expect(await value(server, 'process_open_fds')).toBeGreaterThan(3);
    }
  });

  test('reports how long the event loop was blocked', async () => {
    const server = await serving();
    const longest = 'holdfast_eventloop_lag_seconds{quantile="1"}';
    await pause(60);
    const until = performance.now() + 300;
    while (performance.now() < until);
    await pause(60);
    expect(await value(server, longest)).toBeGreaterThan(0.2);
  });
});
