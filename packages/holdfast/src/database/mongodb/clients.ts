/** The drivers for `mongodb` and Mongoose. Both lead to a `Db` of the official driver, which the guard never imports. */
import { HoldfastError } from '../../model/errors.ts';

export interface MongooseConnection {
  asPromise(): Promise<unknown>;
  startSession(): Promise<unknown>;
}

/** The result of `client.db(name)`, Mongoose itself, or one of its connections. */
export type MongoDatabase =
  | { readonly databaseName: string; readonly client: { startSession(): unknown } }
  | { readonly connection: MongooseConnection }
  | MongooseConnection;

/** The `ClientSession` of the driver's version that this database uses. */
export type SessionOf<D> = D extends { startSession(): Promise<infer S> }
  ? S
  : D extends { readonly client: { startSession(): infer S } }
    ? S
    : never;

export interface Session {
  readonly id: unknown;
  inTransaction(): boolean;
  startTransaction(options: object): void;
  commitTransaction(): Promise<unknown>;
  endSession(): Promise<unknown>;
}

interface Row {
  readonly _id: string;
  readonly mark: string;
}

export interface Db {
  readonly client: { readonly options: { readonly maxPoolSize: number }; startSession(): Session };
  admin(): { command(command: object): Promise<Record<string, unknown>> };
  createCollection(name: string, options: object): Promise<unknown>;
  collection(
    name: string,
    options: object,
  ): {
    find(filter: object, options: object): { toArray(): Promise<Row[]> };
    findOne(filter: object, options: object): Promise<Row | null>;
    findOneAndUpdate(filter: object, update: object, options: object): Promise<Row | null>;
    updateOne(filter: object, update: object, options: object): Promise<unknown>;
    deleteOne(filter: object, options: object): Promise<unknown>;
  };
}

export interface Driver {
  readonly db: Db;
  readonly mongoose: MongooseConnection | undefined;
}

/** Errors: `unsupported`. */
export async function chooseDriver(database: MongoDatabase): Promise<Driver> {
  const given = Object(Object(database).connection ?? database);
  const isMongoose = typeof given.asPromise === 'function';
  if (isMongoose) await given.asPromise();
  const db = isMongoose ? given.db : given;
  if (db?.databaseName && db.client?.startSession)
    return { db, mongoose: isMongoose ? given : undefined };
  throw new HoldfastError(
    'unsupported',
    'guardMongo: expected `client.db(name)` of mongodb, or Mongoose after its `connect`',
  );
}
