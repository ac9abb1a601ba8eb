/**
 * Compares our server with Debian's etcd on the same disk in the same run: puts and linearizable
 * reads at three loads, lease renewals, watch fan-out, live leases, memory, and a restart.
 *
 * Each server is a separate process with default settings. The load generator, h2load, is written
 * in C. Results are ratios within one run.
 */
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { Context, Experiment, Report, Results } from '../scripts/experiment.ts';
import { locate } from '../scripts/packages.mjs';
import { utf8 } from '../src/base/bytes.ts';
import { systemClock } from '../src/base/node/system.ts';
import { encodeFramed } from '../src/wire/messages/codec.ts';
import { KVService, LeaseService, WatchService } from '../src/wire/messages/methods.ts';
import { GrpcClient } from '../src/wire/net/client/grpc-client.ts';
import { startEtcd } from '../test/servers/etcd.ts';
import { fill, resident } from './support/footprint.ts';
import { type HoldfastServer, startHoldfast } from './support/holdfast-server.ts';
import { liveLeases } from './support/live-leases.ts';

interface Load {
  readonly name: string;
  readonly connections: number;
  readonly streams: number;
  readonly put: number;
  readonly range: number;
}

/** The required ratios to etcd. */
const LOADS: readonly Load[] = [
  { name: '1x1', connections: 1, streams: 1, put: 1.3, range: 4 },
  { name: '1x64', connections: 1, streams: 64, put: 2.3, range: 12 },
  { name: '10x32', connections: 10, streams: 32, put: 2.8, range: 30 },
];
const RENEWALS_MUST = 6;
const EVENTS_MUST = 3;
const RESTART_MS_MUST = 2_000;
const WATCH_STREAMS = 10;
const TURNS = 4;

export const experiment: Experiment = {
  about: 'puts, reads, renewals and watch fan-out beside etcd',
  needs: { etcd: 'etcd-server', h2load: 'nghttp2-client' },
  run,
};

type MutableResults = Record<string, number | string | boolean>;

interface Target {
  readonly name: string;
  readonly port: number;
}

async function run(context: Context): Promise<Report> {
  const etcd = await startEtcd({ args: ['--quota-backend-bytes', String(8 * 2 ** 30)] });
  context.cleanup(() => etcd.stop());
  const holdfast = await startHoldfast(join(context.scratch, 'data'));
  context.cleanup(() => holdfast.stop());
  const ours: Target = { name: 'holdfast', port: holdfast.port };
  const theirs: Target = { name: 'etcd', port: Number(new URL(etcd.url).port) };
  const results: MutableResults = {};
  const misses: string[] = [];
  const judge = (what: string, a: number, b: number, must: number): void => {
    const ratio = a / b;
    results[`${what}: holdfast, per second`] = Math.round(a);
    results[`${what}: etcd, per second`] = Math.round(b);
    results[`${what}: ratio (must ${must})`] = Math.round(ratio * 100) / 100;
    if (ratio < must) misses.push(what);
    context.log(`${what.padEnd(24)} ${Math.round(a)} : ${Math.round(b)} = ${ratio.toFixed(2)}`);
  };
  const turnSeconds = context.options.quick ? 1 : context.long ? 5 : 2;
  const seconds = turnSeconds * TURNS;
  for (const load of LOADS) {
    for (const method of ['put', 'range'] as const) {
      const body = bodyFile(context, method);
      const measure = (target: Target): number => h2load(target, method, load, body, turnSeconds);
      const [a, b] = inTurns(ours, theirs, measure);
      judge(`${method} ${load.name}`, a, b, load[method]);
    }
  }
  judge(
    'lease renewals',
    await renewals(ours, seconds),
    await renewals(theirs, seconds),
    RENEWALS_MUST,
  );
  const watches = context.options.quick ? 1_000 : 10_000;
  const fanOut = [await events(ours, watches, seconds), await events(theirs, watches, seconds)];
  judge(`events to ${watches} watches`, fanOut[0]!, fanOut[1]!, EVENTS_MUST);
  await leases(context, ours, results, misses);
  await footprint(context, [holdfast, etcd], theirs, results, misses);
  results['below what must be'] = misses.join(', ') || 'nothing';
  return { ok: misses.length === 0, results, control: control(results) };
}

/**
 * Measures both in alternating turns, so that other load on the machine affects both alike. Returns
 * the means.
 */
function inTurns(ours: Target, theirs: Target, measure: (of: Target) => number): [number, number] {
  let [a, b] = [0, 0];
  for (let turn = 0; turn < TURNS; turn++) {
    a += measure(ours) / TURNS;
    b += measure(theirs) / TURNS;
  }
  return [a, b];
}

/** A comparison has no control. These values show that the reference was really measured. */
function control(results: Results): Results {
  return {
    'etcd answered': Number(results['put 1x1: etcd, per second']) > 0,
    'a lease without renewals expired': results['a lease without renewals expired'] ?? false,
  };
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
  results['false expiries (must 0)'] = result.falseExpiries;
  results['renewals the client sent too late to count'] = result.sentLate;
  results['a lease without renewals expired'] = result.unrenewedExpired;
  if (result.falseExpiries > 0 || !result.unrenewedExpired) misses.push('live leases');
  context.log(`${count} live leases: ${result.falseExpiries} false expiries`);
}

/** Fills both servers, compares their resident memory, and restarts ours on the filled store. */
async function footprint(
  context: Context,
  [holdfast, etcd]: readonly [HoldfastServer, { readonly pid: number }],
  theirs: Target,
  results: MutableResults,
  misses: string[],
): Promise<void> {
  const keys = context.long ? 1_000_000 : context.options.quick ? 5_000 : 20_000;
  await fill(holdfast.port, keys);
  await fill(theirs.port, keys);
  const [ours, other] = [resident(holdfast.pid), resident(etcd.pid)];
  results.keys = keys;
  results['resident: holdfast, MB'] = ours.megabytes;
  results['resident without mapped files: holdfast, MB'] = ours.ownMegabytes;
  results['resident: etcd, MB'] = other.megabytes;
  results['resident without mapped files: etcd, MB'] = other.ownMegabytes;
  // With few keys the memory of the runtimes dominates, so the comparison counts only in the long
  // form.
  if (context.long && ours.megabytes > other.megabytes / 2) misses.push('resident memory');
  await holdfast.stop();
  const from = systemClock.now();
  const again = await startHoldfast(holdfast.directory);
  context.cleanup(() => again.stop());
  const restartMs = Math.round(systemClock.now() - from - again.builtInMs);
  results['restart to ready, ms, start of Node.js included (must 2000)'] = restartMs;
  if (restartMs > RESTART_MS_MUST) misses.push('restart');
  context.log(
    `${keys} keys: ${ours.megabytes} MB : ${other.megabytes} MB; restart ${restartMs} ms`,
  );
}

function bodyFile(context: Context, method: 'put' | 'range'): string {
  const path = join(context.scratch, `${method}.bin`);
  const key = utf8('bench/key');
  const body =
    method === 'put'
      ? encodeFramed(KVService.Put.request, { key, value: new Uint8Array(64).fill(0x78) })
      : encodeFramed(KVService.Range.request, { key });
  writeFileSync(path, body);
  return path;
}

function h2load(
  target: Target,
  method: 'put' | 'range',
  load: Load,
  body: string,
  seconds: number,
): number {
  const path = method === 'put' ? KVService.Put.path : KVService.Range.path;
  const args = [
    ...['-D', String(seconds), '--warm-up-time', '1'],
    ...['-c', String(load.connections), '-m', String(load.streams), '-t', '1'],
    ...['-d', body, '-H', 'content-type: application/grpc', '-H', 'te: trailers'],
    `http://127.0.0.1:${target.port}${path}`,
  ];
  const { stdout } = spawnSync(locate('h2load')!, args, { encoding: 'utf8' });
  const rate = /finished in [^,]+, ([\d.]+) req\/s/.exec(stdout)?.[1];
  const failed = /(\d+) failed, (\d+) errored/.exec(stdout);
  if (rate === undefined || Number(failed?.[1]) + Number(failed?.[2]) > 0) {
    throw new Error(`h2load against ${target.name} failed:\n${stdout}`);
  }
  return Number(rate);
}

/** Opens ten streams with 64 renewals under way on each; every answer triggers the next renewal. */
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
