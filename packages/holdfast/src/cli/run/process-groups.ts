/**
 * Finds a supervised command's process groups. There can be several, because programs such as
 * `timeout` create their own group and a nested `holdfast run` starts its own session. Without
 * Linux's `/proc`, we only know about the first group.
 */
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { statFields } from '../../base/node/proc-stat.ts';

/** The position of `num_threads` among the fields that follow the name in `/proc/PID/stat`. */
const THREADS_FIELD = 17;

interface ProcessIds {
  readonly pid: number;
  readonly parent: number;
  readonly group: number;
  readonly session: number;
  readonly hasEnded: boolean;
}

/**
 * Signals every process group in `leader`'s session, with the leader's own group last. SIGKILL also
 * goes to any sessions that those processes started, because it can't be forwarded. Returns false
 * if no processes are left.
 */
export function signalSession(leader: number, signal: NodeJS.Signals): boolean {
  const processes = readProcesses();
  const sessions = signal === 'SIGKILL' ? sessionsBelow(leader, processes) : new Set([leader]);
  const members = processes.filter(({ session }) => sessions.has(session));
  const others = new Set(members.map(({ group }) => group));
  others.delete(leader);
  const reached = [...others, leader].filter((group) => signalGroup(group, signal));
  // Zombies count as gone, because they linger in a container that has no init process.
  const areAllZombies = members.length > 0 && members.every(({ hasEnded }) => hasEnded);
  return reached.length > 0 && !areAllZombies;
}

/** Whether any other process is still running in `leader`'s session. */
export function hasOtherProcessesInSession(leader: number): boolean {
  return readProcesses().some(
    ({ pid, session, hasEnded }) => session === leader && pid !== leader && !hasEnded,
  );
}

function sessionsBelow(leader: number, processes: readonly ProcessIds[]): ReadonlySet<number> {
  const sessionOf = new Map(processes.map(({ pid, session }) => [pid, session]));
  const sessions = new Set([leader]);
  // The loop also visits the sessions that it adds.
  for (const known of sessions) {
    for (const { parent, session } of processes) {
      if (sessionOf.get(parent) === known) sessions.add(session);
    }
  }
  return sessions;
}

function signalGroup(group: number, signal: NodeJS.Signals): boolean {
  try {
    return process.kill(-group, signal);
  } catch {
    return false;
  }
}

function readProcesses(): ProcessIds[] {
  try {
    // If `/proc` belongs to another PID namespace, its IDs would point to the wrong processes.
    if (readlinkSync('/proc/self') !== String(process.pid)) return [];
    return readdirSync('/proc').flatMap((name) => (/^\d+$/.test(name) ? readProcess(name) : []));
  } catch {
    return [];
  }
}

function readProcess(pid: string): ProcessIds[] {
  try {
    const fields = statFields(readFileSync(`/proc/${pid}/stat`, 'latin1'));
    const [, parent = 0, group = 0, session = 0] = fields.map(Number);
    // A zombie with several threads is still running, because only its main thread has exited.
    const hasEnded = fields[0] === 'Z' && Number(fields[THREADS_FIELD]) <= 1;
    // An exiting process reports no group. Never signal group 0 or 1, because that would hit
    // unrelated processes.
    return group > 1 ? [{ pid: Number(pid), parent, group, session, hasEnded }] : [];
  } catch {
    return [];
  }
}
