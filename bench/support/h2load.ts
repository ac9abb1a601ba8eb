/**
 * Sends one gRPC request repeatedly with h2load, a native load generator that leaves most of the
 * CPU to the server.
 */
import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { encodeFramed } from '../../packages/etcd/src/wire/messages/codec.ts';
import type { Method } from '../../packages/etcd/src/wire/messages/descriptor.ts';
import { locate } from '../../scripts/packages.mjs';

export interface Target {
  readonly port: number;
  readonly pid: number;
  /** The token of a login. With it, the server speaks TLS. */
  readonly token?: string;
}

export interface Load {
  readonly method: Method;
  readonly request: object;
  readonly connections: number;
  readonly streams: number;
  readonly seconds: number;
}

export interface Speed {
  readonly perSecond: number;
  /** The processor time of the server for each request. */
  readonly cpuMs: number;
}

/** A gRPC error has status 200 and no message, so only the amount of data shows that requests were served. */
const ANSWER_BYTES_MIN = 20;
const MS_PER_CLOCK_TICK = 10;

export function h2load({ port, pid, token }: Target, load: Load, scratch: string): Speed {
  const body = join(scratch, 'request.bin');
  writeFileSync(body, encodeFramed(load.method.request, load.request));
  const args = [
    ...['-D', String(load.seconds), '-c', String(load.connections), '-m', String(load.streams)],
    ...['-d', body, '-H', 'content-type: application/grpc', '-H', 'te: trailers'],
    ...(token ? ['-H', `token: ${token}`, '--npn-list', 'h2'] : []),
    `${token ? 'https' : 'http'}://127.0.0.1:${port}${load.method.path}`,
  ];
  const beforeMs = readCpuMs(pid);
  const { stdout } = spawnSync(locate('h2load')!, args, { encoding: 'utf8' });
  const find = (pattern: RegExp): number => Number(pattern.exec(stdout)?.[1]);
  const answered = find(/(\d+) succeeded/);
  if (find(/(\d+) failed/) !== 0 || !(find(/\((\d+)\) data/) > answered * ANSWER_BYTES_MIN)) {
    throw new Error(`h2load failed:\n${stdout}`);
  }
  return { perSecond: answered / load.seconds, cpuMs: (readCpuMs(pid) - beforeMs) / answered };
}

function readCpuMs(pid: number): number {
  const [user, system] = readFileSync(`/proc/${pid}/stat`, 'utf8')
    .split(') ')[1]!
    .split(' ')
    .slice(11);
  return (Number(user) + Number(system)) * MS_PER_CLOCK_TICK;
}
