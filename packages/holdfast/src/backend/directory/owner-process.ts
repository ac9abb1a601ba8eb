/** Reads the owner process's state from the operating system. */
import { readFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { statFields } from '../../base/node/proc-stat.ts';
import type { Owner } from '../../storage/file/owner.ts';

/** Returns whether the process is stopped by a signal, or false if we can't tell. */
export function isStopped(owner: Owner): boolean {
  const [state = ''] = statFields(readProcFile(owner, 'stat'));
  return state.toUpperCase() === 'T';
}

/** Returns the total time that the process has spent waiting for a CPU, or 0 if we can't tell. */
export function processorWaitMs(owner: Owner): number {
  const [, waitedNs = '0'] = readProcFile(owner, 'schedstat').split(' ');
  return Number(waitedNs) / 1e6;
}

/** Returns an empty string if the process is on another host or has exited. */
function readProcFile({ pid, host }: Owner, name: string): string {
  if (process.platform !== 'linux' || !hostname().startsWith(host)) return '';
  try {
    return readFileSync(`/proc/${pid}/${name}`, 'latin1');
  } catch {
    return '';
  }
}
