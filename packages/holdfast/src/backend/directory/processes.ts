/**
 * Finds the sessions of killed processes, so that their locks are free before the TTL ends.
 *
 * Each process listens on a socket in the directory, and its sessions name that socket. When the socket refuses
 * connections, the process has ended.
 *
 * Child processes may still work under a lock of their parent. They inherit an environment variable with the
 * name of the socket, so on Linux `/proc` shows whether one of them is alive. The variable is set when the
 * backend opens, because a pool of children may be older than the first session. In some cases this cannot be
 * determined: on other systems, from another container, and while a younger process of another user
 * may be a child. Then the session ends with its TTL.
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
/** PF_KTHREAD, among the flags in `/proc/PID/stat`. */
const KERNEL_THREAD = 0x00200000;

/** Shows the owner of the directory that this process lives. */
export interface Presence {
  /** See `mayHaveChildren`. */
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
      // Child processes inherit the variable, and its length is limited.
      const names = (process.env[VARIABLE] ?? '').split(' ');
      process.env[VARIABLE] = names.filter((one) => one !== name).join(' ');
      return socket.close();
    },
  };
}

/** `openers` has the identity of the process of each session. Returns how many processes it has probed. */
export async function endOrphanedSessions(
  path: string,
  openers: ReadonlyMap<SessionId, string>,
  end: (session: SessionId) => Promise<void>,
): Promise<number> {
  // Some systems keep the sockets outside the directory, and a process may have no session.
  const found = new Set([...Array.from(openers.values(), socketOf), ...(await readdir(path))]);
  const names = [...found].filter((name) => SOCKET.test(name));
  const ended: string[] = [];
  for (const name of names) if ((await probeSocket(path, name)) === 'refused') ended.push(name);
  // Ended processes start no more children, so each environment is read only once.
  const environments: Environments = new Map();
  for (const name of ended) {
    const sessions = [...openers].filter(([, identity]) => socketOf(identity) === name);
    const identity = sessions[0]?.[1];
    if (identity && (await mayHaveChildren(identity, '/proc', environments))) continue;
    await Promise.all(sessions.map(([session]) => end(session)));
    // Until here, the socket is the proof that the process has ended.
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
