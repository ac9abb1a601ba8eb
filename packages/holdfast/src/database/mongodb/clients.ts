/**
 * Supports `mongodb` and Mongoose. Both give us a `Db` from the official driver, so we never have
 * to import it.
 */
import { HoldfastError } from '../../model/errors.ts';
import { checkPeer } from '../../peer.ts';

interface MongooseConnection {
  asPromise(): Promise<unknown>;
  startSession(): Promise<unknown>;
}

/** The result of `client.db(name)`, Mongoose itself, or one of its connections. */
export type MongoDatabase =
  | { readonly databaseName: string; readonly client: { startSession(): unknown } }
  | { readonly connection: MongooseConnection }
  | MongooseConnection;

/** The `ClientSession` type from the driver version that this database uses. */
export type SessionOf<D> = D extends { startSession(): Promise<infer S> }
  ? S
  : D extends { readonly client: { startSession(): infer S } }
    ? S
    : never;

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

export interface MarkRow {
  readonly _id: string;
  readonly mark: string;
}

export const MARKS = 'holdfast_marks';
export const SESSIONS = 'holdfast_sessions';

/** The guard's own operations use these settings instead of the application's. */
export const COMMAND_SETTINGS = {
  readPreference: 'primary',
  raw: false,
  promoteValues: true,
  promoteLongs: true,
  promoteBuffers: false,
  useBigInt64: false,
} as const;
export const TRANSACTION_SETTINGS = {
  readConcern: { level: 'snapshot' },
  writeConcern: { w: 'majority', journal: true },
  readPreference: 'primary',
} as const;

/**
 * Opens a collection with weak read and write concerns. They only apply outside transactions, where
 * nothing we write through it has to survive a failover.
 */
export function openCollection<Row>(db: Db, name: string): Collection<Row> {
  return db.collection(name, {
    ...COMMAND_SETTINGS,
    readConcern: { level: 'local' },
    writeConcern: { w: 1 },
  });
}

/** Runs `hello` on the primary, or on `mongos` in a sharded cluster. */
export function readHello(
  db: Db,
): Promise<{ localTime: Date; setName?: string; me?: string; msg?: string }> {
  return db.admin().command({ hello: 1 }, COMMAND_SETTINGS);
}

export interface Driver {
  readonly db: Db;
  readonly mongoose: MongooseConnection | undefined;
}

/** Finds the driver's `Db`. Throws `unsupported` if the client isn't recognized. */
export async function chooseDriver(database: MongoDatabase): Promise<Driver> {
  const given = Object(Object(database).connection ?? database);
  const isMongoose = typeof given.asPromise === 'function';
  if (isMongoose) await given.asPromise();
  else checkPeer('mongodb');
  const db = isMongoose ? given.db : given;
  if (db?.databaseName && db.client?.startSession)
    return { db, mongoose: isMongoose ? given : undefined };
  throw new HoldfastError(
    'unsupported',
    'Unsupported database client. Pass the result of `client.db(name)` from mongodb, or pass Mongoose after calling its `connect`.',
  );
}
