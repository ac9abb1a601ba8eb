/** Sets CPU priorities for processes that represent separate machines. */
import { setPriority } from 'node:os';

/**
 * Sets a process's nice value, which its future children inherit. Does nothing if we lack the
 * permission.
 */
export function trySetPriority(pid: number, nice: number): void {
  try {
    setPriority(pid, nice);
  } catch {
    // The proof can still run, but it needs more idle CPU cores.
  }
}
