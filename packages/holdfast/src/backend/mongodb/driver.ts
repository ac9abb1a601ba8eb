/** The parts of the `mongodb` driver that the lock backend and the guard use. */
import { HoldfastError } from '../../model/errors.ts';

export interface Session {
  readonly id: { readonly id: unknown };
  readonly serverSession: { txnNumber: number; isDirty: boolean };
  inTransaction(): boolean;
  startTransaction(options: object): void;
  commitTransaction(): Promise<unknown>;
  endSession(): Promise<unknown>;
}

export interface Collection<Row> {
  find(filter: object, options?: object): { toArray(): Promise<Row[]> };
  findOne(filter: object, options: object): Promise<Row | null>;
  findOneAndUpdate(filter: object, update: object, options: object): Promise<Row | null>;
  updateOne(
    filter: object,
    update: object,
    options?: object,
  ): Promise<{ readonly matchedCount: number }>;
  updateMany(
    filter: object,
    update: object,
    options?: object,
  ): Promise<{ readonly matchedCount: number }>;
  bulkWrite(
    operations: object[],
    options: object,
  ): Promise<{ readonly matchedCount: number; readonly upsertedCount: number }>;
  deleteOne(filter: object, options: object): Promise<unknown>;
  deleteMany(filter: object, options: object): Promise<{ readonly deletedCount: number }>;
  aggregate(pipeline: object[], options: object): { toArray(): Promise<Row[]> };
  listIndexes(): { toArray(): Promise<{ readonly name: string }[]> };
}

export interface Db {
  readonly databaseName: string;
  readonly client: {
    readonly options: {
      readonly maxPoolSize: number;
      readonly timeoutMS?: number;
      readonly credentials?: { readonly username: string };
    };
    startSession(): Session;
  };
  admin(): { command<Reply>(command: object, options: object): Promise<Reply> };
  command(command: object, options: object): Promise<unknown>;
  collection<Row>(name: string, options: object): Collection<Row>;
}

/** Holdfast's own operations use these settings instead of the application's. */
export const COMMAND_SETTINGS = {
  readPreference: 'primary',
  raw: false,
  promoteValues: true,
  promoteLongs: true,
  promoteBuffers: false,
  useBigInt64: false,
} as const;

/** Runs `hello` on the primary, or on `mongos` in a sharded cluster. */
export function readHello(
  db: Db,
): Promise<{ localTime: Date; setName?: string; hosts?: string[]; me?: string; msg?: string }> {
  return db.admin().command({ hello: 1 }, COMMAND_SETTINGS);
}

/** Throws `unsupported` for a standalone server. `hosts` lists the members of a replica set. */
export async function checkTopology(
  db: Db,
): Promise<{ readonly isSharded: boolean; readonly hosts: readonly string[] }> {
  const { setName, msg, hosts = [] } = await readHello(db);
  const isSharded = msg === 'isdbgrid';
  if (setName || isSharded) return { isSharded, hosts };
  const text =
    'This MongoDB server is standalone, but Holdfast needs a replica set. A single member is enough: start mongod with --replSet rs0, and run rs.initiate() once.';
  throw new HoldfastError('unsupported', text);
}
