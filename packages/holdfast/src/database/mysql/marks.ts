/** The table of marks, and the check that the other tables have transactions. */
import { HoldfastError } from '../../model/errors.ts';
import { literal, type Query, toText } from './driver.ts';
import { databaseError } from './errors.ts';

/** `version` rises with every transaction that works under the lock. It reveals a snapshot that misses one of them. */
const CREATE = `create table if not exists holdfast_marks (name varchar(64) primary key, mark mediumtext, version bigint not null default 0) engine = InnoDB character set utf8mb4 collate utf8mb4_bin`;
/** Prisma 6 cannot read a column with a binary collation. */
const asText = (column: string) => `convert(${column} using utf8mb4)`;
const TABLES = `select ${asText('table_name')} as name, engine as kind from information_schema.tables where table_schema = database() and engine is not null`;

/** Errors: `unsupported`, `permission-denied`. */
export async function prepareTables(query: Query, unprotected: readonly string[]): Promise<void> {
  const tables = (await query(TABLES)).map((row) => ({
    name: toText(row.name),
    kind: toText(row.kind),
  }));
  const unsafe = tables.filter(
    ({ name, kind }) => kind !== 'InnoDB' && !unprotected.includes(name),
  );
  if (unsafe.length > 0) {
    const remedy = unsafe.map(({ name }) => `alter table \`${name}\` engine = InnoDB`).join('; ');
    throw new HoldfastError(
      'unsupported',
      `the guard can roll back only tables of InnoDB. Run: ${remedy}. If the work never writes to a table, list it in unprotectedTables`,
    );
  }
  if (tables.some(({ name }) => name === 'holdfast_marks')) return;
  await query(CREATE).catch((error) =>
    Promise.reject(databaseError(error, `the guard needs "${CREATE}"`)),
  );
}

/** The marks as one transaction of the guard sees them. */
export class Marks {
  readonly query: Query;
  /** The keys that are locked, and whose version has not risen. */
  readonly #unchanged = new Set<string>();

  constructor(query: Query) {
    this.query = (text) => query(text).catch((error) => Promise.reject(databaseError(error)));
  }

  async lock(key: string): Promise<string | undefined> {
    this.#unchanged.add(key);
    return ((await this.select(key, 'for update')) ?? (await this.insertAndLock(key)))?.mark;
  }

  async read(key: string): Promise<string | undefined> {
    return (await this.select(key))?.mark;
  }

  save(key: string, mark: string): Promise<unknown> {
    this.#unchanged.delete(key);
    return this.update(key, literal(mark));
  }

  async list(after: string, limit: number): Promise<{ key: string; mark: string }[]> {
    const rows = await this.query(
      `select ${asText('name')} as id, ${asText('mark')} as mark from holdfast_marks where name > ${literal(after)} and mark is not null order by name limit ${limit}`,
    );
    return rows.map(({ id, mark }) => ({ key: toText(id), mark: toText(mark) }));
  }

  delete(key: string): Promise<unknown> {
    return this.query(`delete from holdfast_marks where name = ${literal(key)}`);
  }

  /** A holder's second transaction leaves its mark as it is. */
  async raiseVersions(): Promise<void> {
    for (const key of this.#unchanged) if (this.#unchanged.delete(key)) await this.update(key);
  }

  protected update(key: string, markSql = 'mark'): Promise<unknown> {
    return this.query(
      `update holdfast_marks set mark = ${markSql}, version = version + 1 where name = ${literal(key)}`,
    );
  }

  protected async insertAndLock(key: string): Promise<Row | undefined> {
    await this.query(
      `insert into holdfast_marks (name) values (${literal(key)}) on duplicate key update name = name`,
    );
    return await this.select(key, 'for update');
  }

  protected async select(key: string, lock = ''): Promise<Row | undefined> {
    const [row] = await this.query(
      `select ${asText('mark')} as mark, version from holdfast_marks where name = ${literal(key)} ${lock}`,
    );
    return (
      row && {
        mark: row.mark === null ? undefined : toText(row.mark),
        version: toText(row.version),
      }
    );
  }
}

interface Row {
  readonly mark: string | undefined;
  readonly version: string;
}

/** In a transaction of the application, plain reads may come from a snapshot. Only locking reads see the newest rows. */
export class SnapshotMarks extends Marks {
  override async lock(key: string): Promise<string | undefined> {
    const newest = await this.insertAndLock(key);
    if (!newest || newest.version !== (await this.select(key))?.version) {
      throw new HoldfastError(
        'conflict',
        'this transaction reads a snapshot from before the last commit under the lock: roll back, and call fence before the first read',
      );
    }
    await this.update(key);
    return newest.mark;
  }

  override async read(key: string): Promise<string | undefined> {
    return (await this.select(key, 'lock in share mode'))?.mark;
  }
}
