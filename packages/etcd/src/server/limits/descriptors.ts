/** Derives a connection limit from the number of file descriptors that this process can open. */
import { readFileSync } from 'node:fs';

/** Descriptors that remain for the files of the store and for connections to other servers. */
const RESERVED_MIN = 64;
const RESERVED_SHARE = 0.125;

/** `limits` is the text of `/proc/self/limits`. Without a line about files there is no limit. */
export function parseConnectionLimit(limits: string, others = 0): number {
  const found = /^Max open files\s+(\d+)/m.exec(limits);
  if (!found) return Number.POSITIVE_INFINITY;
  const descriptors = Number(found[1]);
  const reserved = Math.max(RESERVED_MIN, descriptors * RESERVED_SHARE);
  return Math.max(1, Math.floor(descriptors - reserved - others));
}

/** `others` is the number of connections that another port may have. */
export function readConnectionLimit(others: number): number {
  try {
    return parseConnectionLimit(readFileSync('/proc/self/limits', 'utf8'), others);
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}
