/**
 * Revokes the leases of killed processes at once, so that their locks are free before the TTL ends.
 *
 * Each process listens on a socket in the directory. Each of its leases has a key with the
 * name of that socket. When the socket refuses connections, the process has ended, and the owner of the
 * directory revokes its leases. Leases that a server grants to its clients have no such key.
 *
 * Child processes may still work under a lock of their parent. They inherit an environment variable with the
 * name of the socket, so on Linux `/proc` shows whether one of them is alive. The variable is set when the
 * engine opens, because a pool of children may be older than the first lease. In some cases this cannot be
 * determined: on other systems, from another container, and while a younger process of another user
 * may be a child. Then the lease ends with its TTL.
 */
import { readdir, readFile, readlink } from 'node:fs/promises';
import { type Bytes, text, toHex, utf8 } from '../../base/bytes.ts';
import {
  type LocalSocket,
  listenIn,
  probeSocket,
  removeSocket,
} from '../../base/node/local-socket.ts';
import { statFields } from '../../base/node/proc-stat.ts';
import { systemClock, systemRandom } from '../../base/node/system.ts';
import type { Kv } from '../../kv/contract.ts';
import { leaseHex } from '../../kv/model/lease.ts';
import { prefixEnd, prefixRange } from '../../kv/model/range.ts';
import type { LeaseId } from '../../kv/model/transaction.ts';

/** Clients of a server cannot reach keys that begin with a zero byte. */
const PREFIX = '\0process/';
const SOCKET = /^process-[0-9a-f]+$/;
const SOCKET_ID_BYTES = 8;
const SOCKET_LENGTH = 'process-'.length + 2 * SOCKET_ID_BYTES;
const VARIABLE = 'HOLDFAST_PROCESSES';
const SWEEP_EVERY_MS = 250;
/** Sweeps are less frequent with over ten processes, because probing hundreds would keep the machine busy. */
const SWEEP_MS_PER_PROCESS = 25;
/** PF_KTHREAD, among the flags in `/proc/PID/stat`. */
const KERNEL_THREAD = 0x00200000;

export class ProcessLeases {
  readonly #path: string;
  readonly #engine: Kv;
  readonly #isOwner: () => boolean;
  /** Resolves when this process listens and the first sweep for leases of ended processes has finished. */
  readonly ready: Promise<unknown>;
  readonly #socket: Promise<LocalSocket>;
  /** The value of all keys of this process; see `mayHaveChildren`. */
  readonly #identity: Promise<Bytes>;
  #cancel = (): void => {};
  #closed = false;

  constructor(path: string, engine: Kv, isOwner: () => boolean) {
    this.#path = path;
    this.#engine = engine;
    this.#isOwner = isOwner;
    this.#socket = this.#listen();
    this.#identity = this.#socket.then(describeProcess);
    // If this process cannot listen, `bind` reports the error. Operations that need no lease still work.
    this.ready = Promise.allSettled([this.#identity, this.#sweep()]);
  }

  async bind(lease: LeaseId): Promise<void> {
    const { name } = await this.#socket;
    const value = await this.#identity;
    const key = utf8(`${PREFIX}${name}/${leaseHex(lease)}`);
    await this.#engine.txn({ success: [{ type: 'put', key, value, lease }] });
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#cancel();
    const socket = await this.#socket.catch(() => undefined);
    if (!socket) return;
    // Removes the socket name, because child processes inherit the variable and its length is limited.
    const names = (process.env[VARIABLE] ?? '').split(' ');
    process.env[VARIABLE] = names.filter((name) => name !== socket.name).join(' ');
    await socket.close();
  }

  async #listen(): Promise<LocalSocket> {
    const name = `process-${toHex(systemRandom.bytes(SOCKET_ID_BYTES))}`;
    const socket = await listenIn(this.#path, name, { isGroupShared: true });
    process.env[VARIABLE] = `${process.env[VARIABLE] ?? ''} ${socket.name}`.trim();
    return socket;
  }

  async #sweep(): Promise<void> {
    let processes = 0;
    try {
      if (this.#isOwner()) processes = await this.#revokeLeasesOfEnded();
    } catch {
      // A takeover is in progress. The next sweep tries again.
    }
    if (this.#closed) return;
    const pauseMs = Math.max(SWEEP_EVERY_MS, processes * SWEEP_MS_PER_PROCESS);
    const atMs = systemClock.now() + pauseMs;
    this.#cancel = systemClock.wakeAt(atMs, () => void this.#sweep(), true);
  }

  /** Returns how many processes it has looked at. */
  async #revokeLeasesOfEnded(): Promise<number> {
    // Takes the socket names from both keys and files. Some systems keep the sockets outside the directory, and a
    // process without a lease has no key.
    const found = new Set([...(await this.#boundNames()), ...(await readdir(this.#path))]);
    const names = [...found].filter((name) => SOCKET.test(name));
    const ended: string[] = [];
    for (const name of names)
      if ((await probeSocket(this.#path, name)) === 'refused') ended.push(name);
    // Ended processes start no more children, so each environment is read only once per sweep.
    const environments: Environments = new Map();
    for (const name of ended) {
      const bound = prefixRange(utf8(`${PREFIX}${name}/`));
      const [first] = (await this.#engine.range({ ...bound, limit: 1 })).kvs;
      if (first && (await mayHaveChildren(text(first.value), '/proc', environments))) continue;
      const { kvs } = await this.#engine.range(bound);
      await Promise.allSettled(kvs.map(({ lease }) => this.#engine.revokeLease(lease)));
      // Keeps the socket while leases remain, because a later sweep needs it to prove that the process has ended.
      const { count } = await this.#engine.range({ ...bound, countOnly: true });
      if (count === 0) removeSocket(this.#path, name);
    }
    return names.length;
  }

  /** The socket names of the processes that have leases. Reads only one key per process. */
  async #boundNames(): Promise<string[]> {
    const names: string[] = [];
    const all = prefixRange(utf8(PREFIX));
    for (let { key } = all; ; ) {
      const [first] = (await this.#engine.range({ ...all, key, limit: 1 })).kvs;
      if (!first) return names;
      const socket = first.key.subarray(0, PREFIX.length + SOCKET_LENGTH);
      names.push(text(socket.subarray(PREFIX.length)));
      key = prefixEnd(socket);
    }
  }
}

async function describeProcess({ name }: LocalSocket): Promise<Bytes> {
  const own = await readStat('/proc/self');
  const ancestors = (await readAncestors('/proc', own?.parent ?? 0)) ?? [];
  const startTicks = own?.startTicks ?? 0;
  return utf8([name, await pidNamespace('/proc'), startTicks, ...ancestors].join(' '));
}

/** The ids of a process and of all its ancestors; `undefined` if one of them is unknown. */
async function readAncestors(proc: string, pid: number): Promise<number[] | undefined> {
  if (pid === 0) return [];
  const stat = await readStat(`${proc}/${pid}`);
  const above = stat?.isRunning ? await readAncestors(proc, stat.parent) : undefined;
  return above && [pid, ...above];
}

/** The namespace to which process ids belong; empty if the system does not have it. */
async function pidNamespace(proc: string): Promise<string> {
  return await readlink(`${proc}/self/ns/pid`).catch(() => '');
}

/** The environment of each process by its id; `undefined` if this process may not read that environment. */
type Environments = Map<string, string | undefined>;

/**
 * Whether a child of an ended process may be alive. `identity` has the socket, the namespace, the start time and the
 * ancestors of that process.
 */
export async function mayHaveChildren(
  identity: string,
  proc = '/proc',
  environments: Environments = new Map(),
): Promise<boolean> {
  const [name = '', namespace = '', startTicks = '0', ...ancestors] = identity.split(' ');
  const ended = { startTicks: Number(startTicks), ancestors: ancestors.map(Number) };
  if (namespace === '' || namespace !== (await pidNamespace(proc))) return true;
  const pids = (await readdir(proc)).filter((entry) => /^\d+$/.test(entry));
  // Mounted with `hidepid`, /proc does not list the processes of other users.
  if (!pids.includes('1')) return true;
  for (const pid of pids) {
    if (!environments.has(pid)) environments.set(pid, await readIfAlive(`${proc}/${pid}/environ`));
    const environment = environments.get(pid);
    if (environment?.includes(name)) return true;
    if (environment === undefined && (await mayDescend(proc, Number(pid), ended))) return true;
  }
  return false;
}

interface EndedProcess {
  readonly startTicks: number;
  /** Empty if they are unknown. */
  readonly ancestors: readonly number[];
}

/**
 * Whether a process with an unreadable environment may descend from an ended one. Linux reparents orphans to an
 * ancestor of their parent. So the child of any other older process, such as the cron daemon, is not a descendant.
 */
async function mayDescend(proc: string, pid: number, ended: EndedProcess): Promise<boolean> {
  let stat = await readStat(`${proc}/${pid}`);
  if (stat && (!stat.isRunning || stat.startTicks < ended.startTicks)) return false;
  while (stat?.isRunning && ended.ancestors.length > 0) {
    const { parent } = stat;
    if (ended.ancestors.includes(parent)) return true;
    stat = await readStat(`${proc}/${parent}`);
    if (stat?.isRunning && stat.startTicks < ended.startTicks) return false;
  }
  return true;
}

interface Stat {
  /** False for zombies and kernel threads. */
  readonly isRunning: boolean;
  /** The id of the parent; 0 if there is none in this namespace. */
  readonly parent: number;
  /** The start time in clock ticks since the machine started. */
  readonly startTicks: number;
}

/** Returns `undefined` if this process may not read the file. */
async function readStat(directory: string): Promise<Stat | undefined> {
  const stat = await readIfAlive(`${directory}/stat`);
  if (stat === undefined) return undefined;
  const fields = statFields(stat);
  const isKernelThread = (Number(fields[6]) & KERNEL_THREAD) !== 0;
  const isRunning = stat !== '' && fields[0] !== 'Z' && !isKernelThread;
  return { isRunning, parent: Number(fields[1] ?? 0), startTicks: Number(fields[19] ?? 0) };
}

/** Returns an empty text if the process has ended, and `undefined` if this process may not read the file. */
async function readIfAlive(path: string): Promise<string | undefined> {
  try {
    return await readFile(path, 'latin1');
  } catch (error) {
    const { code = '' } = error as NodeJS.ErrnoException;
    return ['ENOENT', 'ESRCH'].includes(code) ? '' : undefined;
  }
}
