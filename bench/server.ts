/**
 * Compares our server with Debian's etcd on the same disk. The first part measures transactions,
 * reads, and lists with TLS and authentication (`--part secured` runs only this part). The second
 * runs without them, and measures puts and reads at three load levels, lease renewals, watch
 * fan-out, live leases, memory use, and restart time.
 *
 * Each server runs in its own process with default settings. Results are ratios within one run.
 */

import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { PermissionType } from '../packages/etcd/src/wire/messages/gen/auth.ts';
import { CompareResult, CompareTarget } from '../packages/etcd/src/wire/messages/gen/rpc.ts';
import {
  AuthService,
  KVService,
  LeaseService,
  WatchService,
} from '../packages/etcd/src/wire/messages/methods.ts';
import { GrpcClient } from '../packages/etcd/src/wire/net/client/grpc-client.ts';
import { certificate } from '../packages/etcd/test/http2/harness.ts';
import { utf8 } from '../packages/holdfast/src/base/bytes.ts';
import { systemClock } from '../packages/holdfast/src/base/node/system.ts';
import type { Context, Experiment, Report } from '../scripts/experiment.ts';
import { locate } from '../scripts/packages.mjs';
import { startEtcd } from '../test/support/servers/etcd.ts';
import { fill, resident } from './support/footprint.ts';
import { h2load, type Load, type Speed, type Target } from './support/h2load.ts';
import { type HoldfastServer, startHoldfast } from './support/holdfast-server.ts';
import { liveLeases } from './support/live-leases.ts';

/** Connections, and requests at once on each. */
const LOADS = [
  [1, 1],
  [1, 64],
  [10, 32],
] as const;
const LIST = { key: utf8('list/'), rangeEnd: utf8('list0') };
const LIST_VALUES = 500;
const LIST_VALUE_BYTES = 2_048;
const PUT = { key: utf8('bench/key'), value: new Uint8Array(64).fill(0x78) };
const RANGE = { key: PUT.key };
const TXN = {
  compare: [
    { key: PUT.key, target: CompareTarget.VERSION, result: CompareResult.GREATER, version: 0 },
  ],
  success: [{ requestPut: PUT }],
};
const ETCD_ARGS = ['--quota-backend-bytes', String(8 * 2 ** 30)];
const RESTART_MS_MUST = 2_000;
const WATCH_STREAMS = 10;
const TURNS = 3;

export const experiment: Experiment = {
  about: 'compares the Holdfast server with etcd on puts, reads, lease renewals, and watch fan-out',
  needs: { etcd: 'etcd-server', h2load: 'nghttp2-client', openssl: 'openssl' },
  run,
};

type MutableResults = Record<string, number | string | boolean>;

async function run(context: Context): Promise<Report> {
  const version = execFileSync(locate('etcd')!, ['--version'], { encoding: 'utf8' });
  const results: MutableResults = { etcd: /[\d.]+/.exec(version)![0] };
  const misses: string[] = [];
  await secured(context, results);
  if (context.options.part !== 'secured') await plain(context, results, misses);
  results['checks that failed'] = misses.join(', ') || 'none';
  return { ok: misses.length === 0, results, control: {} };
}

async function secured(context: Context, results: MutableResults): Promise<void> {
  const { cert, certFile, keyFile } = certificate(context.scratch);
  const args = [...ETCD_ARGS, '--cert-file', certFile, '--key-file', keyFile];
  const etcd = await startEtcd({ scheme: 'https', args });
  context.cleanup(() => etcd.stop());
  const holdfast = await startHoldfast(join(context.scratch, 'secured'), [
    '--cert',
    certFile,
    '--key',
    keyFile,
  ]);
  context.cleanup(() => holdfast.stop());
  const targets = [await logIn(holdfast, cert), await logIn(etcd, cert)];
  const compare = (
    what: string,
    load: Omit<Load, 'seconds' | 'connections'>,
    figure: keyof Speed,
  ): void =>
    record(
      results,
      `TLS and login: ${what}`,
      inTurns(context, targets, { ...load, connections: 1 }, figure),
    );
  compare('Range/s 1x64', { method: KVService.Range, request: RANGE, streams: 64 }, 'perSecond');
  compare(
    'CPU ms per list request',
    { method: KVService.Range, request: LIST, streams: 1 },
    'cpuMs',
  );
  compare('Txn/s 1x64', { method: KVService.Txn, request: TXN, streams: 64 }, 'perSecond');
  await Promise.all([etcd.stop(), holdfast.stop()]);
}

/** Stores the keys that are read, turns access control on, and logs in as a user who is not root. */
async function logIn({ port, pid }: Target, ca: string): Promise<Target> {
  const client = new GrpcClient({ port, tls: { ca } });
  await client.unary(KVService.Put, PUT);
  for (let i = 0; i < LIST_VALUES; i++) {
    await client.unary(KVService.Put, {
      key: utf8(`list/${i}`),
      value: randomBytes(LIST_VALUE_BYTES),
    });
  }
  const password = 'a-long-password';
  for (const name of ['root', 'app']) {
    await client.unary(AuthService.UserAdd, { name, password });
    await client.unary(AuthService.RoleAdd, { name });
    await client.unary(AuthService.UserGrantRole, { user: name, role: name });
  }
  const perm = { permType: PermissionType.READWRITE, key: utf8('a'), rangeEnd: utf8('z') };
  await client.unary(AuthService.RoleGrantPermission, { name: 'app', perm });
  await client.unary(AuthService.AuthEnable, {});
  const { token } = await client.unary(AuthService.Authenticate, { name: 'app', password });
  client.destroy();
  return { port, pid, token };
}

async function plain(context: Context, results: MutableResults, misses: string[]): Promise<void> {
  const etcd = await startEtcd({ args: ETCD_ARGS });
  context.cleanup(() => etcd.stop());
  const holdfast = await startHoldfast(join(context.scratch, 'plain'));
  context.cleanup(() => holdfast.stop());
  for (const [connections, streams] of LOADS) {
    for (const [method, request] of [
      [KVService.Put, PUT],
      [KVService.Range, RANGE],
    ] as const) {
      const rates = inTurns(
        context,
        [holdfast, etcd],
        { method, request, connections, streams },
        'perSecond',
      );
      record(results, `${method.name}/s ${connections}x${streams}`, rates);
    }
  }
  const seconds = turnSeconds(context) * TURNS;
  record(results, 'renewals/s', [await renewals(holdfast, seconds), await renewals(etcd, seconds)]);
  const watches = context.options.quick ? 1_000 : 10_000;
  const fanOut = [await events(holdfast, watches, seconds), await events(etcd, watches, seconds)];
  record(results, `events/s to ${watches} watches`, fanOut);
  await leases(context, holdfast, results, misses);
  await footprint(context, [holdfast, etcd], results, misses);
}

function turnSeconds({ options, long }: Context): number {
  return options.quick ? 1 : long ? 5 : 2;
}

/** Measures the servers in alternating turns, after one turn to warm up. Returns the median of each. */
function inTurns(
  context: Context,
  targets: readonly Target[],
  load: Omit<Load, 'seconds'>,
  figure: keyof Speed,
): number[] {
  const timed = { ...load, seconds: turnSeconds(context) };
  const turn = (): number[] =>
    targets.map((target) => h2load(target, timed, context.scratch)[figure]);
  const [, ...turns] = Array.from({ length: TURNS + 1 }, turn);
  return targets.map(
    (_, at) => turns.map((one) => one[at]!).sort((a, b) => a - b)[(TURNS - 1) / 2]!,
  );
}

/** Returns the ratio of our figure to that of etcd. */
function record(
  results: MutableResults,
  what: string,
  [ours = 0, theirs = 0]: readonly number[],
): void {
  results[`${what}: holdfast`] = Number(ours.toPrecision(3));
  results[`${what}: etcd`] = Number(theirs.toPrecision(3));
  results[`${what}: ratio`] = Number((ours / theirs).toFixed(2));
}

async function leases(
  context: Context,
  ours: Target,
  results: MutableResults,
  misses: string[],
): Promise<void> {
  const { quick } = context.options;
  const count = context.long ? 100_000 : quick ? 1_000 : 5_000;
  const result = await liveLeases(ours.port, count, context.long ? 300 : 12);
  results['live leases'] = count;
  results['renewals of live leases'] = result.renewals;
  results['leases that wrongly expired (must be 0)'] = result.falseExpiries;
  results['renewals the client sent too late to count'] = result.sentLate;
  results['a lease without renewals expired'] = result.unrenewedExpired;
  if (result.falseExpiries > 0 || !result.unrenewedExpired) misses.push('live leases');
  context.log(`${count} live leases: ${result.falseExpiries} false expiries`);
}

/** Fills both servers, compares their resident memory, and restarts ours on the filled store. */
async function footprint(
  context: Context,
  [holdfast, etcd]: readonly [HoldfastServer, Target],
  results: MutableResults,
  misses: string[],
): Promise<void> {
  const keys = context.long ? 1_000_000 : context.options.quick ? 5_000 : 20_000;
  await fill(holdfast.port, keys);
  await fill(etcd.port, keys);
  const [ours, other] = [resident(holdfast.pid), resident(etcd.pid)];
  results.keys = keys;
  results['resident memory: holdfast, MB'] = ours.megabytes;
  results['resident memory excluding mapped files: holdfast, MB'] = ours.ownMegabytes;
  results['resident memory: etcd, MB'] = other.megabytes;
  results['resident memory excluding mapped files: etcd, MB'] = other.ownMegabytes;
  // With few keys the memory of the runtimes dominates, so the comparison counts only in the long
  // form.
  if (context.long && ours.megabytes > other.megabytes / 2) misses.push('resident memory');
  await holdfast.stop();
  const from = systemClock.now();
  const again = await startHoldfast(holdfast.directory);
  context.cleanup(() => again.stop());
  const restartMs = Math.round(systemClock.now() - from - again.builtInMs);
  results['restart time including Node.js startup, ms (limit: 2,000)'] = restartMs;
  if (restartMs > RESTART_MS_MUST) misses.push('restart');
  context.log(
    `${keys} keys: ${ours.megabytes} MB : ${other.megabytes} MB; restart ${restartMs} ms`,
  );
}

/**
 * Opens ten streams with 64 renewals in flight on each. Every response triggers the next renewal.
 */
async function renewals(target: Target, seconds: number): Promise<number> {
  const clients = Array.from({ length: 10 }, () => new GrpcClient({ port: target.port }));
  let answered = 0;
  const streams = await Promise.all(
    clients.map(async (client) => {
      const { ID } = await client.unary(LeaseService.LeaseGrant, { TTL: 600 });
      const stream = client.stream(LeaseService.LeaseKeepAlive, {
        listener: {
          onMessage: () => {
            answered++;
            stream.send({ ID });
          },
          onEnd: () => {},
        },
      });
      for (let i = 0; i < 64; i++) stream.send({ ID });
      return stream;
    }),
  );
  await pause(500);
  const before = answered;
  const from = systemClock.now();
  await pause(seconds * 1_000);
  const rate = ((answered - before) / (systemClock.now() - from)) * 1_000;
  for (const stream of streams) stream.cancel();
  for (const client of clients) client.destroy();
  return rate;
}

/** Event deliveries per second when many watches follow one key. */
async function events(target: Target, watches: number, seconds: number): Promise<number> {
  const key = utf8('bench/watched');
  const clients = Array.from(
    { length: WATCH_STREAMS },
    () => new GrpcClient({ port: target.port }),
  );
  let created = 0;
  let delivered = 0;
  for (const client of clients) {
    const stream = client.stream(WatchService.Watch, {
      listener: {
        onMessage: (response) => {
          if (response.created) created++;
          delivered += response.events.length;
        },
        onEnd: () => {},
      },
    });
    for (let i = 0; i < watches / WATCH_STREAMS; i++) stream.send({ createRequest: { key } });
  }
  while (created < watches) await pause(20);
  const writer = new GrpcClient({ port: target.port });
  const from = systemClock.now();
  let puts = 0;
  while (systemClock.now() - from < seconds * 1_000) {
    await writer.unary(KVService.Put, { key, value: utf8(String(puts++)) });
    // One change at a time: the next put waits until every watch has received this one.
    while (delivered < puts * watches) await new Promise(setImmediate);
  }
  const rate = (delivered / (systemClock.now() - from)) * 1_000;
  for (const client of [...clients, writer]) client.destroy();
  return rate;
}
