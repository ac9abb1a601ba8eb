/** Checks the disk and the file system of a directory. */
import { statfsSync } from 'node:fs';
import { sharedFileSystem, temporaryFileSystem } from '../../base/node/file-system.ts';
import { type Finding, fault, ok, warning } from './finding.ts';

const FREE_BYTES_MIN = 2 ** 30;

export function checkDirectory(path: string): Finding[] {
  const { type, bavail, bsize } = statfsSync(path);
  return [checkDisk(path, bavail * bsize), checkFileSystem(path, type)];
}

export function checkDisk(path: string, freeBytes: number): Finding {
  const free = `${(freeBytes / 2 ** 30).toFixed(1)} GiB are free at ${path}`;
  if (freeBytes >= FREE_BYTES_MIN) return ok('disk', free);
  return warning('disk', free, 'free some space: without it, no lock can be acquired');
}

export function checkFileSystem(path: string, type: number): Finding {
  const check = 'file system';
  const { shared, doubtful } = sharedFileSystem(path, type);
  if (shared) {
    const text = `${path} is on ${shared}, which several machines can use`;
    return fault(
      check,
      text,
      'use a local disk, or a server for several machines: holdfast server run',
    );
  }
  if (doubtful) {
    const text = `${path} is on ${doubtful}`;
    return warning(check, text, 'make sure that no other machine uses it, or use a local disk');
  }
  const temporary = temporaryFileSystem(path, type);
  if (!temporary) return ok(check, 'local');
  const advice =
    'choose a directory that lasts as long as what the locks protect, or guards refuse new locks';
  return warning(check, `${path} is on ${temporary}`, advice);
}
