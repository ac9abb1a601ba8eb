/**
 * Translates job statements for MongoDB. Each row is a document with its key as the `_id`, and a
 * missing field reads as `null`.
 */

import type { Collection, Session } from '../../backend/mongodb/driver.ts';
import { CODES, hasCode } from '../../backend/mongodb/errors.ts';
import { COLUMNS, type Table } from '../../jobs/store/schema.ts';
import type {
  AnyRow,
  Condition,
  Selection,
  Statement,
  Value,
} from '../../jobs/store/statements.ts';
import { changeCandidates } from '../tables/candidates.ts';
import { tableName } from '../tables/layout.ts';
import { isUnconfirmed } from './errors.ts';

export type Document = Record<string, unknown>;
export type TableStatement = Extract<Statement, { table: Table }>;
type Of<Kind> = Extract<Statement, { kind: Kind }>;

/**
 * How long a write waits for a locked document. This only applies outside a transaction, because
 * inside one the write fails immediately.
 */
export const ROW_WAIT_MS = 1_000;
/**
 * Extra time for each additional row. The server's timeout covers both waiting and writing, so
 * without this a large batch might never finish.
 */
const FURTHER_ROW_MS = 10;
/** A large batch saves a second request, since by default the first returns only 101 documents. */
const BATCH_SIZE = 10_000;

export class JobCollection {
  readonly #collection: Collection<Document>;
  readonly #types: Readonly<Record<string, string>>;
  readonly #readOptions: object;
  readonly #session: Session | undefined;
  readonly #waitMs: number;

  constructor(
    collection: Collection<Document>,
    table: Table,
    { session, waitMs = ROW_WAIT_MS }: { readonly session?: Session; readonly waitMs?: number },
  ) {
    this.#collection = collection;
    this.#types = COLUMNS[table];
    this.#readOptions = { session, batchSize: BATCH_SIZE };
    this.#session = session;
    this.#waitMs = waitMs;
  }

  run(statement: TableStatement): Promise<unknown> {
    switch (statement.kind) {
      case 'select':
        return this.#select(statement);
      case 'union':
        return this.#union(statement);
      case 'count':
        return this.#count(statement);
      case 'insert':
        return this.#upsert(statement.rows, '$setOnInsert');
      case 'put':
        return this.#upsert([statement.row], '$set');
      case 'update':
      case 'delete':
        return statement.limit ? this.#changeSome(statement) : this.#change(statement);
    }
  }

  async #select(selection: Selection): Promise<AnyRow[]> {
    const { columns = Object.keys(this.#types), orderBy, isDescending, limit } = selection;
    const cursor = this.#collection.find(this.#toFilter(selection), {
      ...this.#readOptions,
      projection: { _id: 0, ...toFields(columns, () => 1) },
      ...(orderBy && { sort: toFields(orderBy, () => (isDescending ? -1 : 1)) }),
      ...(limit && { limit }),
    });
    return (await cursor.toArray()).map((document) => toRow(document, columns));
  }

  async #union({ table, columns, parts }: Of<'union'>): Promise<AnyRow[]> {
    const [first, ...others] = parts.map(({ limit, ...part }) => [
      { $match: this.#toFilter(part) },
      ...(part.orderBy
        ? [{ $sort: toFields(part.orderBy, () => (part.isDescending ? -1 : 1)) }]
        : []),
      ...(limit ? [{ $limit: limit }] : []),
      { $project: toFields(columns, () => 1) },
    ]);
    const unions = others.map((pipeline) => ({ $unionWith: { coll: tableName(table), pipeline } }));
    // Read from a snapshot, or even this single command could see a document twice or miss it.
    const options = { ...this.#readOptions, readConcern: { level: 'snapshot' } };
    const documents = await this.#collection.aggregate([...first!, ...unions], options).toArray();
    return documents.map((document) => toRow(document, columns));
  }

  async #count({ where, groupBy, limit }: Of<'count'>): Promise<AnyRow[]> {
    const _id = toFields(groupBy, (column) => ({ $ifNull: [`$${toField(column)}`, null] }));
    const pipeline = [
      { $match: this.#toFilter({ where }) },
      ...(limit ? [{ $limit: limit }] : []),
      { $group: { _id, count: { $sum: 1 } } },
    ];
    const groups = await this.#collection.aggregate(pipeline, this.#readOptions).toArray();
    return groups.map((group) => ({
      ...toRow(group._id as Document, groupBy),
      count: Number(group.count),
    }));
  }

  /**
   * We upsert because inserting a duplicate key would roll back the transaction. `$setOnInsert`
   * doesn't fail or wait if the document exists.
   */
  async #upsert(rows: readonly AnyRow[], operator: '$set' | '$setOnInsert'): Promise<number> {
    const updates = rows.map(({ key, ...row }) => ({
      updateOne: {
        filter: { _id: key },
        update: { [operator]: this.#toDocument(row) },
        upsert: true,
      },
    }));
    try {
      const options = this.#writeOptions(rows.length);
      return (await this.#collection.bulkWrite(updates, options)).upsertedCount;
    } catch (error) {
      // An upsert only skips a duplicate `_id`. At a duplicate unique key, it stops with an error.
      const isDuplicate = hasCode(error, CODES.duplicateKey) && rows.some((row) => row.unique_hash);
      if (!isDuplicate || this.#session || isUnconfirmed(error)) throw error;
      return Object(error).result.upsertedCount;
    }
  }

  #changeSome(statement: Of<'update' | 'delete'>): Promise<number> {
    return changeCandidates(statement.limit!, {
      find: async (limit) =>
        (await this.#select({ ...statement, columns: ['key'], limit })).map(
          ({ key }) => key as string,
        ),
      change: (key) => this.#change({ ...statement, where: { ...statement.where, key } }),
    });
  }

  async #change(statement: Of<'update' | 'delete'>): Promise<number> {
    const filter = this.#toFilter(statement);
    const options = {
      ...this.#writeOptions([statement.where.key].flat().length),
      hint: { _id: 1 },
    };
    if (statement.kind === 'delete')
      return (await this.#collection.deleteMany(filter, options)).deletedCount;
    const update = this.#toUpdate(statement);
    return (await this.#collection.updateMany(filter, update, options)).matchedCount;
  }

  /** No update operator can check whether a field is null, so `setIfNull` and `setSome` take a pipeline. */
  #toUpdate({ set, setIfNull, setSome, increment }: Of<'update'>): object {
    if (!setIfNull && !setSome)
      return { $set: this.#toDocument(set), ...(increment && { $inc: { [increment]: 1 } }) };
    // In a pipeline, a string that starts with a dollar sign would be read as a field name.
    const literal = (column: string, value?: Value) => ({ $literal: this.#toValue(column, value) });
    const isNull = (column: string) => ({ $eq: [{ $ifNull: [`$${column}`, null] }, null] });
    const $set = {
      ...toFields(Object.keys(set), (column) => literal(column, set[column])),
      ...toFields(Object.keys(setIfNull ?? {}), (column) => ({
        $ifNull: [`$${column}`, literal(column, setIfNull![column])],
      })),
      ...toFields(Object.keys(setSome?.set ?? {}), (column) => ({
        $cond: [isNull(setSome!.whereNull), literal(column, setSome!.set[column]), `$${column}`],
      })),
      ...(increment && { [increment]: { $add: [`$${increment}`, 1] } }),
    };
    return [{ $set }];
  }

  #writeOptions(rows: number): object {
    if (this.#session) return { session: this.#session };
    return { maxTimeMS: this.#waitMs + (rows - 1) * FURTHER_ROW_MS };
  }

  /**
   * Builds the query filter. When paginating, each `$or` branch repeats all the conditions, so that
   * it maps to a single index range.
   */
  #toFilter({ where, orderBy = [], after, isDescending }: Selection): Document {
    const filter = toFields(Object.keys(where), (column) =>
      this.#toCondition(column, where[column]!),
    );
    if (!after) return filter;
    const beyond = isDescending ? '$lt' : '$gt';
    const ranges = orderBy.map((_, last) =>
      toFields(orderBy.slice(0, last + 1), (column, at) => ({
        [at === last ? beyond : '$eq']: this.#toValue(column, after[at]),
      })),
    );
    return { $or: ranges.map((range) => ({ $and: [filter, range] })) };
  }

  #toCondition(column: string, condition: Condition): unknown {
    if (condition === null || typeof condition !== 'object')
      return this.#toValue(column, condition);
    if ('length' in condition)
      return { $in: condition.map((value) => this.#toValue(column, value)) };
    return Object.fromEntries(
      Object.entries(condition).map(([bound, value]) => [
        bound === 'atLeast' ? '$gte' : '$lte',
        this.#toValue(column, value),
      ]),
    );
  }

  #toDocument(row: Partial<AnyRow>): Document {
    return toFields(Object.keys(row), (column) => this.#toValue(column, row[column]));
  }

  #toValue(column: string, value: Value = null): unknown {
    return value !== null && this.#types[column] === 'time' ? new Date(value as number) : value;
  }
}

export function toFields(
  columns: readonly string[],
  toValue: (column: string, at: number) => unknown,
): Document {
  return Object.fromEntries(columns.map((column, at) => [toField(column), toValue(column, at)]));
}

function toField(column: string): string {
  return column === 'key' ? '_id' : column;
}

function toRow(document: Document, columns: readonly string[]): AnyRow {
  // `valueOf` turns a date into milliseconds, and leaves other values unchanged.
  return Object.fromEntries(
    columns.map((column) => [column, (document[toField(column)]?.valueOf() ?? null) as Value]),
  );
}
