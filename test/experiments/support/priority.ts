/** Sets CPU priorities for processes that represent separate machines. */
import { setPriority } from 'node:os';

/** Sets the nice value of a process, which those that it starts inherit. Without the permission, it stays as it is. */
export function trySetPriority(pid: number, nice: number): void {
  try {
    setPriority(pid, nice);
  } catch {
    // The experiment then needs more free processors.
  }
}
