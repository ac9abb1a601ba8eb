/**
 * Creates the guard's collections and indexes. Existing ones are skipped, so they don't require
 * create privileges or take a lock.
 */

import { LOCKS } from '../../backend/mongodb/collection.ts';
import type { Db } from '../../backend/mongodb/driver.ts';
import { CODES, hasCode } from '../../backend/mongodb/errors.ts';
import { HoldfastError } from '../../model/errors.ts';
import { listIndexes, type NamedIndex, TABLES, tableName } from '../tables/layout.ts';
import { MARKS, openCollection, SESSIONS } from './clients.ts';
import { toFields } from './job-statements.ts';

interface Index {
  readonly name: string;
  readonly key: object;
  readonly unique?: boolean;
  readonly partialFilterExpression?: object;
  readonly expireAfterSeconds?: number;
}

/** MongoDB considers two nulls to be duplicates, and `$exists` matches a null. These filters only match real values. */
const IS_SET: Readonly<Record<string, unknown>> = { has_key: true, unique_hash: { $gt: '' } };

const COLLECTIONS: readonly (readonly [name: string, indexes: readonly Index[]])[] = [
  [MARKS, []],
  [LOCKS, []],
  // This TTL index deletes the records of sessions that are no longer in use.
  [SESSIONS, [{ name: 'aliveAt_1', key: { aliveAt: 1 }, expireAfterSeconds: 3_600 }]],
  ...TABLES.map((table) => [tableName(table), listIndexes(table).map(toIndex)] as const),
];

function toIndex({ name, columns, by, isPartial, isUnique }: NamedIndex): Index {
  return {
    name,
    key: toFields(columns, () => 1),
    ...(isUnique && { unique: true }),
    ...(isPartial && { partialFilterExpression: { [by]: IS_SET[by] ?? { $exists: true } } }),
  };
}

/**
 * Creates whatever is missing. Throws `permission-denied` if the user isn't allowed to, and passes
 * on driver errors.
 */
export async function createCollections(db: Db): Promise<void> {
  const commands = (
    await Promise.all(COLLECTIONS.map(([name, indexes]) => listCommands(db, name, indexes)))
  ).flat();
  const create = (command: object) =>
    db
      .command({ ...command, writeConcern: { w: 'majority' } }, { readPreference: 'primary' })
      .catch((cause) => {
        if (hasCode(cause, CODES.namespaceExists)) return;
        if (!hasCode(cause, CODES.unauthorized)) throw cause;
        const remedy = commands.map((one) => `db.runCommand(${JSON.stringify(one)})`).join('; ');
        throw new HoldfastError(
          'permission-denied',
          `createHoldfast needs the readWrite role to create its collections. Grant that role, or have an administrator run: ${remedy}`,
          { cause },
        );
      });
  await Promise.all(commands.map(create));
}

/**
 * Returns the commands that create a missing collection or its missing indexes. Creating an index
 * also creates its collection.
 */
async function listCommands(db: Db, name: string, wanted: readonly Index[]): Promise<object[]> {
  const present = await openCollection(db, name)
    .listIndexes()
    .toArray()
    .catch((error) => (hasCode(error, CODES.namespaceNotFound) ? [] : Promise.reject(error)));
  const indexes = wanted.filter((index) => !present.some((one) => one.name === index.name));
  if (indexes.length > 0) return [{ createIndexes: name, indexes }];
  return present.length > 0 ? [] : [{ create: name }];
}
