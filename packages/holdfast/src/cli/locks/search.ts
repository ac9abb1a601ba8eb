/**
 * Picks the backends that `lock who` and `ls` search. An empty result from the wrong store would be
 * falsely reassuring.
 */
import { existsSync } from 'node:fs';
import type { Queue } from '../../backend/contract.ts';
import type { LockClient } from '../../client/client.ts';
import { HoldfastError } from '../../model/errors.ts';
import { type ClientValues, openExisting, urlOf } from '../client-options.ts';
import { describeStore, findDatabaseUrl, isDatabaseServer } from '../stores.ts';

type Read = (locks: LockClient) => Promise<readonly Queue[]>;

interface Found {
  readonly queues: readonly Queue[];
  /** A human-readable description of the stores that were searched. */
  readonly place: string;
}

/**
 * Without a URL, this searches both the default directory (where the CLI keeps locks) and the
 * application's database. Throws `not-found` if the lock backend can't be found.
 */
export async function searchLocks(
  { url = process.env.HOLDFAST_URL }: ClientValues,
  read: Read,
): Promise<Found> {
  if (url !== undefined) return await readFrom(url, read);
  const [directory, database] = [urlOf({}), findDatabaseUrl({})];
  const local = existsSync(directory) ? await readFrom(directory, read) : undefined;
  if (local && !database) return local;
  try {
    if (!database || !isDatabaseServer(database))
      throw new HoldfastError(
        'not-found',
        `${describeStore(database ?? directory)} doesn't store locks. Specify your lock backend with --url or HOLDFAST_URL.`,
      );
    const shared = await readFrom(database, read);
    return local
      ? { queues: [...shared.queues, ...local.queues], place: `${shared.place} and ${local.place}` }
      : shared;
  } catch (error) {
    if (local?.queues.length) return local;
    throw error;
  }
}

async function readFrom(url: string, read: Read): Promise<Found> {
  await using locks = await openExisting({ url });
  return { queues: await read(locks), place: describeStore(url) };
}
