/**
 * Sets CPU priorities for processes that represent separate machines. Attackers must not take CPU
 * time from the server, and the client being measured must not wait for a core.
 */
import { execFileSync } from 'node:child_process';
import { setPriority } from 'node:os';

/** Runs this process only while others leave a processor free. */
export function runInBackground(): void {
  schedule('--idle', 0);
}

/** Runs this process, which must use little processor time, as soon as it can. */
export function runFirst(): void {
  schedule('--rr', 1);
}

/** Sets the nice value of a process, which those that it starts inherit. Without the permission, it stays as it is. */
export function trySetPriority(pid: number, nice: number): void {
  try {
    setPriority(pid, nice);
  } catch {
    // The experiment then needs more free processors.
  }
}

/** Includes threads that exist already, in particular those that collect garbage. */
function schedule(policy: '--idle' | '--rr', priority: number): void {
  const options = ['--all-tasks', '--reset-on-fork', policy, '--pid', String(priority)];
  try {
    execFileSync('chrt', [...options, String(process.pid)], { stdio: 'ignore' });
  } catch {
    // Without `chrt` or the permission, the measurement needs an otherwise idle machine.
  }
}
