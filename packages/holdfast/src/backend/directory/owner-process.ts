/** What the system says about the process of an owner. */
import { readFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { statFields } from '../../base/node/proc-stat.ts';
import type { Owner } from '../../storage/file/owner.ts';

/** Whether the process is stopped by a signal. False if that cannot be determined. */
export function isStopped(owner: Owner): boolean {
  const [state = ''] = statFields(readProcFile(owner, 'stat'));
  return state.toUpperCase() === 'T';
}

/** How long the process has waited for a processor since it started. 0 if that cannot be determined. */
export function processorWaitMs(owner: Owner): number {
  const [, waitedNs = '0'] = readProcFile(owner, 'schedstat').split(' ');
  return Number(waitedNs) / 1e6;
}

/** Returns an empty text if the process runs on another host or has ended. */
function readProcFile({ pid, host }: Owner, name: string): string {
  if (process.platform !== 'linux' || !hostname().startsWith(host)) return '';
  try {
    return readFileSync(`/proc/${pid}/${name}`, 'latin1');
  } catch {
    return '';
  }
}
