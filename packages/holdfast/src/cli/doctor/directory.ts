/** Checks a directory's free space and file system. */
import { statfsSync } from 'node:fs';
import { sharedFileSystem, temporaryFileSystem } from '../../base/node/file-system.ts';
import { type Finding, fault, ok, warning } from './finding.ts';

const FREE_BYTES_MIN = 2 ** 30;

export function checkDirectory(path: string): Finding[] {
  const { type, bavail, bsize } = statfsSync(path);
  return [checkDisk(path, bavail * bsize), checkFileSystem(path, type)];
}

export function checkDisk(path: string, freeBytes: number): Finding {
  const free = `${(freeBytes / 2 ** 30).toFixed(1)} GiB free at ${path}`;
  if (freeBytes >= FREE_BYTES_MIN) return ok('disk', free);
  return warning(
    'disk',
    free,
    "Free up some space. Locks can't be acquired once the disk is full.",
  );
}

export function checkFileSystem(path: string, type: number): Finding {
  const check = 'file system';
  const { shared, doubtful } = sharedFileSystem(path, type);
  if (shared) {
    const text = `${path} is on ${shared}, which can be shared between machines`;
    return fault(
      check,
      text,
      'Use a local disk. To share locks between machines, use PostgreSQL, Redis, or etcd.',
    );
  }
  if (doubtful) {
    const text = `${path} is on ${doubtful}`;
    return warning(check, text, 'Make sure that no other machine uses it, or use a local disk.');
  }
  const temporary = temporaryFileSystem(path, type);
  if (!temporary) return ok(check, 'local');
  const advice =
    "Choose a directory that lasts as long as the data you're protecting. If it's wiped, guards will reject new locks.";
  return warning(check, `${path} is on ${temporary}`, advice);
}
