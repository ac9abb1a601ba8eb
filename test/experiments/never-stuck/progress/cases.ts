/**
 * The fault cases. Each returns how long the next waiter took to proceed, and throws if the waiter
 * got stuck or the fault never fired.
 */

import assert from 'node:assert/strict';
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { Redis } from 'ioredis';
import pg from 'pg';
import { statsOf } from '#support/client-stats.ts';
import { eventually, within } from '#support/waiting.ts';
import { poolWithoutListen } from '#support/without-listen.ts';
import { grantsSql } from '../../../../packages/holdfast/src/backend/postgres/schema.ts';
import type { LockClient } from '../../../../packages/holdfast/src/client/client.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';
import { ask, nextMessage } from '../../support/child.ts';
import { FREEZE_POINTS, freezeMidRequest } from './mid-request.ts';
import { BOUND_MS, DEFAULT_TTL_MS, measure, type Scene, TTL_MS } from './scene.ts';

export interface Case {
  readonly name: string;
  /** The backends that this case applies to. By default, it applies to all of them. */
  readonly backends?: readonly string[];
  run(scene: Scene): Promise<number | string>;
}

const REDIS = ['redis', 'valkey'];
const MYSQL = ['mariadb', 'mysql'];
const TWO_CONNECTIONS = ['postgres', ...REDIS];
/** How long a process stays frozen. It's longer than any backend's timeout for idle connections. */
const FROZEN_MS = 14_000;
const STEPS = ['after open', 'after request', 'after renew', 'before release', 'after release'];
const WAITERS = 100_000;

/** The groups run one after another, and the cases within a group run concurrently. */
export const GROUPS: readonly (readonly Case[])[] = [
  [
    { name: 'no second connection', backends: TWO_CONNECTIONS, run: denySecondConnection },
    { name: 'one connection from the start', backends: ['postgres'], run: limitRole },
    { name: 'no right to notifications', backends: ['postgres'], run: denyListen },
    { name: 'no right to notifications', backends: REDIS, run: denyChannels },
    {
      name: 'first connection silently dropped',
      backends: [...TWO_CONNECTIONS, ...MYSQL, 'etcd'],
      run: (scene) => dropConnection(scene, 0),
    },
    {
      name: 'second connection silently dropped',
      backends: TWO_CONNECTIONS,
      run: (scene) => dropConnection(scene, 1),
    },
    { name: 'frozen and thawed', run: freeze },
    ...STEPS.map((step) => ({ name: `killed ${step}`, run: (scene: Scene) => kill(scene, step) })),
    { name: 'killed in the queue', run: killWaiter },
  ],
  Object.entries(FREEZE_POINTS).map(([point, share]) => ({
    name: `frozen ${point}`,
    backends: [...MYSQL, 'mongodb'],
    run: (scene: Scene) => freezeMidRequest(scene, share),
  })),
  [{ name: 'restart while idle', run: restart }],
  [{ name: 'a long queue in one process', run: crowd }],
];

/**
 * Queues `waiter` between a healthy holder and another healthy client, and then releases the lock.
 * Returns how long it took until both waiting clients had run their callbacks.
 */
async function measureHandoff(
  scene: Scene,
  waiter: LockClient,
  fault?: () => unknown,
): Promise<number> {
  const release = await scene.hold();
  const first = await scene.enqueue(waiter);
  const second = await scene.enqueue(await scene.connect());
  await pause(500);
  await fault?.();
  await release();
  return await measure(Promise.all([first.finished, second.finished]));
}

export async function isStuckWithoutNotices(scene: Scene): Promise<boolean> {
  const waiter = await scene.connect();
  waiter.backend.notices = async function* (_, signal) {
    await once(signal, 'abort');
    yield [];
  };
  const release = await scene.hold();
  await scene.enqueue(waiter);
  await release();
  const next = (await scene.connect()).acquire(scene.name, { waitTimeout: BOUND_MS });
  return HoldfastError.is(await next.catch((error) => error), 'not-acquired');
}

async function denySecondConnection(scene: Scene): Promise<number> {
  const { proxy, url } = await scene.startProxy();
  const waiter = await scene.connect(url);
  await waiter.acquire(`${scene.name}-kept`);
  await eventually(() => proxy.connections === 2, 'both connections');
  await pause(300);
  // Allow one connection rather than none. A client replaces its connection after a slow response,
  // so on a busy machine, rejecting every new connection would cause a full outage.
  proxy.connectionsMax = 1;
  proxy.cut(1);
  // On a busy machine, the cut can interrupt the connection's handshake. The client then backs off
  // for longer than a handoff takes, so only start the handoff once the client has been refused.
  await eventually(() => proxy.refused > 0, 'a refused connection');
  return await measureHandoff(scene, waiter);
}

/** Gives the waiter a pool with one connection, and a role that isn't allowed to open a second. */
async function limitRole(scene: Scene): Promise<number> {
  const url = new URL(scene.backend.url);
  const admin = new pg.Pool({ connectionString: url.href });
  scene.context.cleanup(() => admin.end());
  // Connect as the admin first, to create the schema.
  await scene.connect();
  await admin.query(
    `create role scarce login connection limit 1; ${grantsSql('holdfast', 'scarce')}`,
  );
  url.username = 'scarce';
  const pool = new pg.Pool({ connectionString: url.href, max: 1 });
  const ms = await measureHandoff(scene, await scene.connect(pool));
  await assert.rejects(
    pool.query('select 1'),
    { code: '53300' },
    'a second connection was allowed',
  );
  return ms;
}

async function denyListen(scene: Scene): Promise<number> {
  const { pool, hits } = poolWithoutListen(scene.backend.url, 'refused');
  const ms = await measureHandoff(scene, await scene.connect(pool));
  assert(hits() > 0, 'the client did not try to listen');
  return ms;
}

/**
 * Denies access to Redis's pub/sub channels. One client lacks the permission when it connects, and
 * another loses it afterward.
 */
async function denyChannels(scene: Scene): Promise<string> {
  const admin = new Redis(scene.backend.url);
  scene.context.cleanup(() => admin.disconnect());
  const setChannels = (rule: string) =>
    admin.call('ACL', 'SETUSER', 'app', 'on', '>pw', '~*', '+@all', rule);
  const url = scene.backend.url.replace('//', '//app:pw@');
  await setChannels('resetchannels');
  await assert.rejects(scene.connect(url), {
    code: 'permission-denied',
    message: /needs these ACL rules: .*&holdfast/,
  });
  await setChannels('allchannels');
  const waiter = await scene.connect(url);
  await setChannels('resetchannels');
  await admin.call('ACL', 'LOG', 'RESET');
  const ms = await measureHandoff(scene, waiter);
  assert.match(String(await admin.call('ACL', 'LOG')), /channel/, 'no subscription was refused');
  return `refused at connect; taken later: ${ms} ms`;
}

async function dropConnection(scene: Scene, at: number): Promise<number> {
  const { proxy, url } = await scene.startProxy();
  const ms = await measureHandoff(scene, await scene.connect(url), async () => {
    await eventually(() => proxy.connections > at, 'the connection');
    proxy.silence(at);
  });
  assert(proxy.swallowedBytes > 0, 'nothing was sent into the dropped connection');
  return ms;
}

async function freeze(scene: Scene): Promise<number> {
  const waiter = await scene.connect();
  const { proxy, url } =
    scene.kind === 'directory' ? { ...scene.backend, proxy: undefined } : await scene.startProxy();
  const child = await scene.startWorker('frozen', url, `${TTL_MS}`);
  const { finished } = await scene.enqueue(waiter);
  child.kill('SIGSTOP');
  const thawing = pause(FROZEN_MS);
  assert(proxy?.connections !== 0, 'no connection was dropped');
  proxy?.silence();
  const ms = await measure(finished);
  await thawing;
  const response = ask(child, 'try');
  child.kill('SIGCONT');
  const got = await within(response, 'the thawed process');
  assert(got === 'lost true true', `after the thaw, the grant and two tries: ${got}`);
  return ms;
}

async function killProcess(child: ChildProcess): Promise<void> {
  child.kill('SIGKILL');
  assert.deepEqual(await once(child, 'exit'), [null, 'SIGKILL']);
}

async function kill(scene: Scene, step: string): Promise<number> {
  const waiter = await scene.connect();
  const child = await scene.startWorker('killed', scene.backend.url, `${TTL_MS}`, step);
  const { finished } = await scene.enqueue(waiter);
  await killProcess(child);
  return await measure(finished);
}

async function killWaiter(scene: Scene): Promise<number> {
  const release = await scene.hold();
  const child = await scene.startWorker('killed', scene.backend.url, `${TTL_MS}`, 'after request');
  const { finished } = await scene.enqueue(await scene.connect());
  await killProcess(child);
  await release();
  return await measure(finished);
}

/**
 * Restarts the backend while the client is idle. A directory has no server, so we kill the process
 * that opened it first, which serves the others.
 */
async function restart(scene: Scene): Promise<number> {
  const { url, faults } = scene.backend;
  const owner =
    scene.kind === 'directory' &&
    (await scene.startWorker('killed', url, `${TTL_MS}`, 'after release'));
  const client = await scene.connect();
  await client.withLock(scene.name, () => {});
  await eventually(() => statsOf(client).sessions === 0, 'the end of the idle session');
  if (owner) await killProcess(owner);
  else await (faults['backend restart'] ?? faults['restart without persistence'])!();
  return await measure(client.withLock(scene.name, () => {}));
}

async function crowd(scene: Scene): Promise<string> {
  const holder = await scene.connect();
  const grant = await holder.acquire(scene.name, { ttl: DEFAULT_TTL_MS });
  const { url } = scene.backend;
  const child = await scene.startWorker('crowd', url, `${DEFAULT_TTL_MS}`, `${WAITERS}`);
  assert(grant.held, 'the holder has lost its lock');
  const response = nextMessage(child);
  void grant.release();
  const ms = await measure(response, DEFAULT_TTL_MS + 2_000);
  assert((await response) === 'held', 'the process with the waiters has lost another lock');
  return `${ms} ms with ${WAITERS.toLocaleString('en-US')} waiters`;
}
