/**
 * Finds the sessions of dead processes, so their locks can be released before the TTL expires.
 *
 * Each process listens on a socket in the directory, and its sessions record that socket's name. If
 * connecting to the socket fails with `ECONNREFUSED`, the process is dead.
 *
 * Its child processes may still be relying on its locks, though. Children inherit an environment
 * variable that contains the socket's name, so on Linux, `/proc` shows whether any are still alive.
 * We set the variable when the backend opens, because a pool of children may start before the first
 * session.
 *
 * Sometimes we can't tell: on other operating systems, from another container, or when another user
 * has a newer process that might be a child. In those cases, the session lasts until its TTL
 * expires.
 */
import { readdir, readFile, readlink } from 'node:fs/promises';
import { toHex } from '../../base/bytes.ts';
import {
  type LocalSocket,
  listenIn,
  probeSocket,
  removeSocket,
} from '../../base/node/local-socket.ts';
import { statFields } from '../../base/node/proc-stat.ts';
import { systemRandom } from '../../base/node/system.ts';
import type { SessionId } from '../contract.ts';

const SOCKET = /^process-[0-9a-f]+$/;
const SOCKET_ID_BYTES = 8;
const VARIABLE = 'HOLDFAST_PROCESSES';
/** The PF_KTHREAD flag in `/proc/PID/stat`. */
const KERNEL_THREAD = 0x00200000;

/** Lets the directory's owner see that this process is alive. */
export interface Presence {
  /** This process's socket name, PID namespace, start time, and ancestors. */
  readonly identity: string;
  close(): Promise<void>;
}

export async function announceProcess(path: string): Promise<Presence> {
  const name = `process-${toHex(systemRandom.bytes(SOCKET_ID_BYTES))}`;
  const socket = await listenIn(path, name, { isGroupShared: true });
  process.env[VARIABLE] = `${process.env[VARIABLE] ?? ''} ${name}`.trim();
  return {
    identity: await describeProcess(socket),
    close() {
      // Remove our socket's name from the environment variable, whose length is limited.
      const names = (process.env[VARIABLE] ?? '').split(' ');
      process.env[VARIABLE] = names.filter((one) => one !== name).join(' ');
      return socket.close();
    },
  };
}

/**
 * Ends sessions whose process is dead, and returns the number of processes probed. `openers` maps
 * each session to its process's identity.
 */
export async function endOrphanedSessions(
  path: string,
  openers: ReadonlyMap<SessionId, string>,
  end: (session: SessionId) => Promise<void>,
): Promise<number> {
  // Look for sockets in both the sessions and the directory. Some systems keep sockets outside the
  // directory, and some processes don't have a session.
  const found = new Set([...Array.from(openers.values(), socketOf), ...(await readdir(path))]);
  const names = [...found].filter((name) => SOCKET.test(name));
  const ended: string[] = [];
  for (const name of names) if ((await probeSocket(path, name)) === 'refused') ended.push(name);
  // Dead processes can't start new children, so it's enough to read each environment once.
  const environments: Environments = new Map();
  for (const name of ended) {
    const sessions = [...openers].filter(([, identity]) => socketOf(identity) === name);
    const identity = sessions[0]?.[1];
    if (identity && (await mayHaveChildren(identity, '/proc', environments))) continue;
    await Promise.all(sessions.map(([session]) => end(session)));
    // Remove the socket last, because it's the only evidence that the process is dead.
    removeSocket(path, name);
  }
  return names.length;
}

function socketOf(identity: string): string {
  return identity.slice(0, identity.indexOf(' '));
}

async function describeProcess({ name }: LocalSocket): Promise<string> {
  const own = await readStat('/proc/self');
  const ancestors = (await readAncestors('/proc', own?.parent ?? 0)) ?? [];
  const startTicks = own?.startTicks ?? 0;
  return [name, await pidNamespace('/proc'), startTicks, ...ancestors].join(' ');
}

/** Returns the IDs of a process and all its ancestors, or `undefined` if any is unknown. */
async function readAncestors(proc: string, pid: number): Promise<number[] | undefined> {
  if (pid === 0) return [];
  const stat = await readStat(`${proc}/${pid}`);
  const above = stat?.isRunning ? await readAncestors(proc, stat.parent) : undefined;
  return above && [pid, ...above];
}

/** Returns the PID namespace, or an empty string if the system doesn't have one. */
async function pidNamespace(proc: string): Promise<string> {
  return await readlink(`${proc}/self/ns/pid`).catch(() => '');
}

/** Each process's environment by PID, or `undefined` if we don't have permission to read it. */
type Environments = Map<string, string | undefined>;

/**
 * Returns whether a dead process might still have a living child. `identity` contains the dead
 * process's socket name, PID namespace, start time, and ancestors.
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
  // If /proc is mounted with `hidepid`, it hides other users' processes, so we can't tell.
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
  /** Empty if the ancestors are unknown. */
  readonly ancestors: readonly number[];
}

/**
 * Returns whether a process whose environment we can't read might descend from a dead process.
 * Linux reparents an orphan to one of its parent's ancestors, so we can rule out the children of
 * any other older process, such as the cron daemon.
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
  /** The parent's PID, or 0 if it has no parent in this namespace. */
  readonly parent: number;
  /** The start time, in clock ticks since boot. */
  readonly startTicks: number;
}

/** Returns `undefined` if we don't have permission to read the file. */
async function readStat(directory: string): Promise<Stat | undefined> {
  const stat = await readIfAlive(`${directory}/stat`);
  if (stat === undefined) return undefined;
  const fields = statFields(stat);
  const isKernelThread = (Number(fields[6]) & KERNEL_THREAD) !== 0;
  const isRunning = stat !== '' && fields[0] !== 'Z' && !isKernelThread;
  return { isRunning, parent: Number(fields[1] ?? 0), startTicks: Number(fields[19] ?? 0) };
}

/** Returns an empty string if the process has exited, or `undefined` if we can't read the file. */
async function readIfAlive(path: string): Promise<string | undefined> {
  try {
    return await readFile(path, 'latin1');
  } catch (error) {
    const { code = '' } = error as NodeJS.ErrnoException;
    return ['ENOENT', 'ESRCH'].includes(code) ? '' : undefined;
  }
}
