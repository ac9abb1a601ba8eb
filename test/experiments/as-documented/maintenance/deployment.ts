/** Runs two replicas of a program, and watches their progress, their logs, and their exit codes. */
import { spawn } from 'node:child_process';
import { mkdtempSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import type { Product } from '#support/servers/lock-databases.ts';
import type { TcpProxy } from '#support/servers/proxy.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import type { OtherDatabase, Server } from './servers.ts';

/** Reads a number that goes up whenever the program gets something done. */
export type Counter = (deployment: Deployment) => number | Promise<number>;

export interface Program {
  readonly name: string;
  /** How this run differs from the printed code. */
  readonly note?: string;
  /** The server that the faults hit. It's undefined if the program only uses a directory. */
  readonly faulted: 'postgres' | 'redis' | Product | undefined;
  readonly files: Readonly<Record<string, string>>;
  /** The arguments for Node.js. */
  readonly args: readonly string[];
  /** SQL that creates the tables that the program expects. */
  readonly tables?: string;
  /** Matches the lines that the program prints when all is well. */
  readonly ordinaryOutput?: RegExp;
  readonly counters: Readonly<Record<string, Counter>>;
}

export interface Servers {
  readonly postgres: Server;
  readonly redis: Server;
  readonly others: OtherDatabase[];
}

/** The servers that one program uses. */
interface OwnServers extends Omit<Servers, 'others'> {
  /** If set, the program uses this instead of PostgreSQL. */
  readonly database: OtherDatabase | undefined;
}

export interface Replica {
  /** This replica's own connection to the faulted server. */
  readonly endpoint: TcpProxy | undefined;
  /** Passed as `PORT`, so that an HTTP server doesn't listen on the network. */
  readonly socketPath: string;
  /** Everything that it has printed, on stdout and stderr. */
  readonly lines: string[];
  /** The exit code or signal, once it has exited. */
  readonly exit: number | string | undefined;
  terminate(): void;
}

export interface Deployment {
  readonly program: Program;
  readonly folder: string;
  readonly database: pg.Pool;
  /** The URL of the program's database, if that isn't PostgreSQL. */
  readonly otherUrl: string | undefined;
  readonly replicas: readonly Replica[];
}

const POLL_MS = 500;

/** Starts the replicas in a new folder inside `project`, with a separate database. */
export async function deploy(
  context: Context,
  program: Program,
  { project, servers }: { readonly project: string; readonly servers: OwnServers },
): Promise<Deployment> {
  const folder = mkdtempSync(join(project, 'app'));
  const files = { ...program.files, 'package.json': '{ "type": "module" }' };
  for (const [name, code] of Object.entries(files)) writeFileSync(join(folder, name), code);
  const database = await createDatabase(context, servers.postgres, basename(folder));
  if (program.tables) await database.query(program.tables);
  const start = (name: string) => startReplica(context, program, { folder, servers, name });
  const replicas = [await start('first'), await start('second')];
  return { program, folder, database, otherUrl: servers.database?.url, replicas };
}

async function createDatabase(context: Context, server: Server, name: string): Promise<pg.Pool> {
  const endpoint = await server.openEndpoint();
  const admin = new pg.Client(postgresUrl(endpoint, 'postgres'));
  await admin.connect();
  await admin.query(`create database "${name}"`).finally(() => admin.end());
  const pool = new pg.Pool({ connectionString: postgresUrl(endpoint, name), max: 1 });
  context.cleanup(() => pool.end());
  return pool.on('error', () => {});
}

function postgresUrl({ port }: TcpProxy, database: string): string {
  return `postgres://postgres@127.0.0.1:${port}/${database}`;
}

async function startReplica(
  context: Context,
  program: Program,
  { folder, servers, name }: { folder: string; servers: OwnServers; name: string },
): Promise<Replica> {
  const endpoints = {
    database: await (servers.database ?? servers.postgres).openEndpoint(),
    redis: await servers.redis.openEndpoint(),
  };
  const socketPath = join(folder, `${name}.sock`);
  const env = {
    DATABASE_URL:
      servers.database?.url.replace(/:\d+\//, `:${endpoints.database.port}/`) ??
      postgresUrl(endpoints.database, basename(folder)),
    REDIS_URL: `redis://127.0.0.1:${endpoints.redis.port}?backendId=shop-dev`,
    PORT: socketPath,
  };
  const child = spawn(process.execPath, program.args, { cwd: folder, env });
  context.cleanup(() => child.kill('SIGKILL'));
  const lines: string[] = [];
  for (const input of [child.stdout, child.stderr])
    createInterface({ input }).on('line', (line) => lines.push(line));
  return {
    endpoint: program.faulted && endpoints[program.faulted === 'redis' ? 'redis' : 'database'],
    socketPath,
    lines,
    get exit() {
      return child.exitCode ?? child.signalCode ?? undefined;
    },
    terminate: () => void child.kill('SIGTERM'),
  };
}

interface Watch {
  /** How long progress has to continue once it has resumed. */
  readonly steadyMs: number;
  readonly pauseMsMax: number;
}

/**
 * Watches until every counter is rising steadily, and returns the longest time that any of them
 * stalled, starting from now. Throws if one of them stalls for longer than `pauseMsMax`.
 */
export async function measureLongestPause(deployment: Deployment, watch: Watch): Promise<number> {
  const pausesMs = Object.keys(deployment.program.counters).map((name) =>
    watchCounter(deployment, name, watch),
  );
  return Math.max(...(await Promise.all(pausesMs)));
}

async function watchCounter(
  deployment: Deployment,
  name: string,
  { steadyMs, pauseMsMax }: Watch,
): Promise<number> {
  const read = async () => await deployment.program.counters[name]!(deployment);
  let previous: number | undefined;
  let roseAtMs = performance.now();
  let resumedAtMs: number | undefined;
  let longestMs = 0;
  for (; ; await sleep(POLL_MS)) {
    // A read can fail because the table doesn't exist yet, or because of the fault itself.
    const count = await read().catch(() => previous);
    const nowMs = performance.now();
    longestMs = Math.max(longestMs, nowMs - roseAtMs);
    if (longestMs > pauseMsMax) throw new Error(`no new ${name} for ${pauseMsMax / 1_000} s`);
    if (previous !== undefined && count! > previous) {
      roseAtMs = nowMs;
      resumedAtMs ??= nowMs;
      if (nowMs - resumedAtMs >= steadyMs) return longestMs;
    }
    previous = count;
  }
}
