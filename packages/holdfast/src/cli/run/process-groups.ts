/**
 * Finds the process groups of a supervised command. Programs such as `timeout` move into a group of their own, and a
 * nested `holdfast run` begins a session of its own. Without the `/proc` of Linux only the first group is known.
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
 * Sends a signal to all groups in the session of `leader`, the leader's own group last. SIGKILL also goes to the
 * sessions that these processes have started, because a process cannot forward it. Returns false if no process is left.
 */
export function signalSession(leader: number, signal: NodeJS.Signals): boolean {
  const processes = readProcesses();
  const sessions = signal === 'SIGKILL' ? sessionsBelow(leader, processes) : new Set([leader]);
  const members = processes.filter(({ session }) => sessions.has(session));
  const others = new Set(members.map(({ group }) => group));
  others.delete(leader);
  const reached = [...others, leader].filter((group) => signalGroup(group, signal));
  // Without an init process, a container keeps ended processes as zombies.
  const areAllZombies = members.length > 0 && members.every(({ hasEnded }) => hasEnded);
  return reached.length > 0 && !areAllZombies;
}

/** Whether a process other than `leader` runs in its session. */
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
    // The ids in the `/proc` of another namespace would name other processes here.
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
    // The main thread may end before the others.
    const hasEnded = fields[0] === 'Z' && Number(fields[THREADS_FIELD]) <= 1;
    // A process that is ending shows no group. As targets of a signal, 0 and 1 would mean far more processes.
    return group > 1 ? [{ pid: Number(pid), parent, group, session, hasEnded }] : [];
  } catch {
    return [];
  }
}
