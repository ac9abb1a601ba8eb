/** Reads and prints a backend's lock queues. */

import type { LockRequest, Page, Query, Queue } from '../../backend/contract.ts';
import { readPages } from '../../backend/pages.ts';
import { compareText, escapeControls } from '../../base/text.ts';
import type { LockClient } from '../../client/client.ts';
import { displayName, kindOf, requesterName } from '../../client/report/describe-queue.ts';
import { HoldfastError } from '../../model/errors.ts';
import { reservedKey } from '../../model/names.ts';
import { request } from '../requests.ts';

/**
 * Returns all locks, elections, semaphores, and groups whose names start with `prefix`, sorted by
 * name.
 */
export async function readLocks(locks: LockClient, prefix: string): Promise<Queue[]> {
  const found = await readWithGroups(prefix, async (start) => {
    const queues: Queue[] = [];
    for await (const page of readPages((query) => readQueues(locks, query), start))
      queues.push(...page);
    return queues;
  });
  return found.sort((a, b) => compareText(displayName(a.name), displayName(b.name)));
}

/**
 * Describes the locks that `readLocks` can't list, which only happens on PostgreSQL. Their names
 * are unknown, so they could match any prefix.
 */
export async function readUnlisted(locks: LockClient): Promise<readonly string[]> {
  if (locks.backend.properties.name !== 'postgres') return [];
  return (await readQueues(locks, { prefix: '', limit: 1 })).unlisted ?? [];
}

/** Returns every queue with this name, since a group and a lock can have the same name. */
export function readLocksNamed(locks: LockClient, name: string): Promise<Queue[]> {
  return readWithGroups(name, async (one) => (await readQueues(locks, { exactly: [one] })).items);
}

/**
 * Groups are stored under reserved names, so this tries every interpretation. `shop/a` could be the
 * group `shop/a`, or the group `a` in the namespace `shop/`.
 */
async function readWithGroups(
  name: string,
  read: (name: string) => Promise<readonly Queue[]>,
): Promise<Queue[]> {
  const groups = [...name.matchAll(/(?<=^|\/)./g)].map(({ index }) =>
    read(name.slice(0, index) + reservedKey('group', name.slice(index))).catch((error) => {
      // Skip namespaces that the user isn't allowed to read.
      if (HoldfastError.is(error, 'permission-denied')) return [];
      throw error;
    }),
  );
  return (await Promise.all([read(name), ...groups])).flat();
}

function readQueues(locks: LockClient, query: Query): Promise<Page<Queue>> {
  return request(locks, (signal) => locks.backend.queues(query, signal));
}

/** Formats a queue for `--json`. */
export function toJson(queue: Queue): object {
  const { name, holders, waiters } = queue;
  return {
    name: displayName(name),
    kind: kindOf(queue),
    holders: holders.map(lockRequestJson),
    waiters: waiters.map(lockRequestJson),
  };
}

export function lockRequestJson(lockRequest: LockRequest): object {
  const { token, heldSinceMs, sinceMs, value } = lockRequest;
  return { holder: requesterName(lockRequest), token, sinceMs: heldSinceMs ?? sinceMs, value };
}

/** Returns lines with aligned columns. The cells are escaped first, because that changes their widths. */
export function table(cells: readonly (readonly string[])[]): string[] {
  const rows = cells.map((row) => row.map(escapeControls));
  const widths =
    rows[0]?.map((_, column) => Math.max(...rows.map((row) => row[column]!.length))) ?? [];
  const line = (row: readonly string[]): string =>
    row
      .map((cell, column) => cell.padEnd(widths[column]!))
      .join('  ')
      .trimEnd();
  return rows.map(line);
}
