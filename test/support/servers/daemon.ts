/**
 * Runs real servers for tests and proofs. Each gets a free loopback port and its own directory, and
 * is ready once it responds. `stop` kills it by PID and removes its files.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { chownSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createConnection, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { isWithheld, locate } from '../../../scripts/packages.mjs';

/**
 * The timeout for synchronous commands. They need their own, because a test's timeout can't fire
 * while they block.
 */
export const COMMAND_MS_MAX = 60_000;
/** How long a server may take to start. On a busy machine, a cluster can need several elections. */
const READY_MS_MAX = 60_000;
const STOP_MS_MAX = 5_000;
const SIGNAL_MS_MAX = 200;
const OUTPUT_KEPT = 20_000;

export interface Daemon extends AsyncDisposable {
  readonly pid: number;
  readonly port: number;
  readonly directory: string;
  /** Returns the end of the process's output, for error messages. */
  output(): string;
  signal(name: NodeJS.Signals): void;
  /** Sends SIGSTOP and resolves when the process is stopped. */
  stopProcess(): Promise<void>;
  /** Kills the process and keeps its files. */
  kill(): Promise<void>;
  /** Kills the process and removes its files. It's safe to call more than once. */
  stop(): Promise<void>;
}

export interface User {
  readonly uid: number;
  readonly gid: number;
}

export interface DaemonOptions {
  readonly command: string;
  readonly args: readonly string[];
  readonly port: number;
  readonly directory: string;
  readonly user?: User | undefined;
  readonly env?: Readonly<Record<string, string>>;
  /**
   * Polled until it resolves to true. By default, the server is ready when its port accepts
   * connections.
   */
  readonly ready?: () => Promise<boolean>;
  /** The signal for a graceful shutdown. */
  readonly stopSignal?: NodeJS.Signals;
}

/**
 * Returns whether all commands are installed and this run may use them, for
 * `describe.skipIf(!installed(…))`.
 */
export function installed(...commands: readonly string[]): boolean {
  return commands.every((command) => !isWithheld(command) && locate(command) !== undefined);
}

/** Returns the account for daemons that refuse to run as root. */
export function account(name: string): User | undefined {
  if (process.getuid?.() !== 0) return undefined;
  const id = (flag: string): number =>
    Number(spawnSync('id', [flag, name], { encoding: 'utf8' }).stdout.trim());
  return { uid: id('-u'), gid: id('-g') };
}

export function freshDirectory(name: string, owner?: User): string {
  const directory = mkdtempSync(join(tmpdir(), `holdfast-${name}-`));
  if (owner) chownSync(directory, owner.uid, owner.gid);
  return directory;
}

export function subdirectory(parent: string, name: string, owner?: User): string {
  const directory = join(parent, name);
  mkdirSync(directory, { recursive: true });
  if (owner) chownSync(directory, owner.uid, owner.gid);
  return directory;
}

/** The start of Linux's default range of ports for outgoing connections. */
const EPHEMERAL_FROM = 32_768;
/**
 * The lowest port that we use. `fetch` and browsers block some ports, and the highest of those is
 * 10080.
 */
const FREE_FROM = 10_081;
/**
 * The port range is split into this many shares. Each process uses one, so concurrent processes
 * rarely pick the same port.
 */
const SHARES = 128;
const SHARE = Math.floor((EPHEMERAL_FROM - FREE_FROM) / SHARES);
let nextPort = randomInt(SHARE);

/**
 * Returns a free port. Until the caller uses it, no outgoing connection and no other call gets the
 * same port.
 */
export async function freePort(): Promise<number> {
  for (let attempt = 0; attempt < SHARE; attempt++) {
    const port = FREE_FROM + (process.pid % SHARES) * SHARE + nextPort;
    nextPort = (nextPort + 1) % SHARE;
    const server = createServer();
    try {
      server.listen(port, '127.0.0.1');
      await once(server, 'listening');
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'EADDRINUSE') continue;
      throw error;
    }
    server.close();
    await once(server, 'close');
    return port;
  }
  throw new Error(`all ${SHARE} ports of this process are in use`);
}

export function accepts(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = createConnection({ port, host: '127.0.0.1' });
    socket.once('connect', () => {
      socket.destroy();
      resolve(true);
    });
    socket.once('error', () => resolve(false));
  });
}

export async function startDaemon(options: DaemonOptions): Promise<Daemon> {
  const { command, args, port, directory, user, env } = options;
  const path = locate(command);
  if (!path) throw new Error(`${command} is not installed`);
  const child = spawn(path, args, {
    cwd: directory,
    stdio: ['ignore', 'pipe', 'pipe'],
    env: { ...process.env, ...env },
    ...user,
  });
  let output = '';
  const keep = (chunk: Buffer): void => {
    output = (output + chunk.toString()).slice(-OUTPUT_KEPT);
  };
  child.stdout.on('data', keep);
  child.stderr.on('data', keep);
  child.on('error', (error) => keep(Buffer.from(String(error))));

  const kill = (): Promise<void> => end(child, 'SIGKILL');
  const stop = async (): Promise<void> => {
    await end(child, options.stopSignal ?? 'SIGTERM');
    rmSync(directory, { recursive: true, force: true });
  };
  try {
    await waitUntilReady(child, options.ready ?? (() => accepts(port)));
  } catch (error) {
    await kill();
    throw new Error(`${command} did not start: ${(error as Error).message}; ${tail(output)}`);
  }
  return {
    pid: child.pid!,
    port,
    directory,
    output: () => output,
    signal: (name) => void child.kill(name),
    stopProcess: () => stopProcess(child.pid!),
    kill,
    stop,
    [Symbol.asyncDispose]: stop,
  };
}

/**
 * Sends SIGSTOP and waits for it to take effect, because a process can keep running for a moment
 * after the signal is sent.
 */
export async function stopProcess(pid: number): Promise<void> {
  process.kill(pid, 'SIGSTOP');
  if (!existsSync('/proc/self/stat')) await pause(SIGNAL_MS_MAX);
  else while (!isStopped(pid)) await pause(1);
}

/**
 * Returns whether the process is stopped. The state follows the command name, which is in
 * parentheses and may contain any character.
 */
export function isStopped(pid: number): boolean {
  return /\) T /.test(readFileSync(`/proc/${pid}/stat`, 'utf8'));
}

/**
 * Formats a server's output for an error. The last line is repeated at the start, because short
 * reports only print an error's first line.
 */
function tail(output: string): string {
  const last = output.trim().split('\n').at(-1);
  return `last output: ${last || 'none'}\
${output}`;
}

async function waitUntilReady(child: ChildProcess, ready: () => Promise<boolean>): Promise<void> {
  const until = performance.now() + READY_MS_MAX;
  while (performance.now() < until) {
    if (child.exitCode !== null || child.signalCode !== null || !child.pid) {
      throw new Error(`it exited with ${child.exitCode ?? child.signalCode}`);
    }
    if (await ready().catch(() => false)) return;
    await pause(25);
  }
  throw new Error(`not ready within ${READY_MS_MAX / 1_000} s`);
}

async function end(child: ChildProcess, signal: NodeJS.Signals): Promise<void> {
  if (!child.pid || child.exitCode !== null || child.signalCode !== null) return;
  const ended = once(child, 'exit');
  child.kill(signal);
  // A stopped process ignores every signal except SIGKILL until it is continued.
  child.kill('SIGCONT');
  const timer = setTimeout(() => child.kill('SIGKILL'), STOP_MS_MAX);
  await ended;
  clearTimeout(timer);
}

/** Returns the first of `count` consecutive free ports. */
export async function freePortRange(count: number): Promise<number> {
  for (;;) {
    const ports = await Promise.all(Array.from({ length: count }, freePort));
    if (ports.every((port, i) => port === ports[0]! + i)) return ports[0]!;
  }
}
