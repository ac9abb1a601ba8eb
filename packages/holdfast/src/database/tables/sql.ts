/** Builds the parts of job statements that are the same in every SQL database. */
import { COLUMNS, type ColumnType, type Table } from '../../jobs/store/schema.ts';
import type {
  AnyRow,
  Change,
  Condition,
  Selection,
  Statement,
  UnionPart,
  Value,
} from '../../jobs/store/statements.ts';

export interface SqlSyntax {
  quote(column: string): string;
  literal(value: NonNullable<Value>, type: ColumnType): string;
  /** True if the database can't use an index for a comparison like `(a, b) > (1, 2)`. */
  readonly scansForRowValues?: boolean;
  /**
   * True if the database has no index hints and might pick a secondary index even when a statement
   * filters by primary key.
   */
  readonly needsIndexesHidden?: boolean;
}

export class TableSql {
  readonly types: Readonly<Record<string, ColumnType>>;
  readonly #syntax: SqlSyntax;

  constructor(syntax: SqlSyntax, table: Table) {
    this.types = COLUMNS[table];
    this.#syntax = syntax;
  }

  names(columns: readonly string[] = Object.keys(this.types)): string {
    return columns.map(this.#syntax.quote).join();
  }

  /** The columns that have a value in any of these rows. */
  listUsed(rows: readonly AnyRow[]): string[] {
    return Object.keys(this.types).filter((column) =>
      rows.some((row) => (row[column] ?? null) !== null),
    );
  }

  values(row: AnyRow, columns: readonly string[]): string {
    return columns.map((column) => this.#literal(column, row[column])).join();
  }

  set({ set, setIfNull = {}, setSome, increment }: Omit<Change, 'where'>): string {
    const { quote } = this.#syntax;
    const parts = Object.entries(set).map(
      ([column, value]) => `${quote(column)} = ${this.#literal(column, value)}`,
    );
    for (const [column, value] of Object.entries(setIfNull))
      parts.push(`${quote(column)} = coalesce(${quote(column)}, ${this.#literal(column, value)})`);
    for (const [column, value] of Object.entries(setSome?.set ?? {}))
      parts.push(
        `${quote(column)} = case when ${quote(setSome!.whereNull)} is null then ${this.#literal(column, value)} else ${quote(column)} end`,
      );
    if (increment) parts.push(`${quote(increment)} = ${quote(increment)} + 1`);
    return parts.join();
  }

  /** Builds a `union all` query. `source` returns the table and index hint for each part. */
  union(
    { columns, parts }: Extract<Statement, { kind: 'union' }>,
    source: (part: UnionPart) => string,
  ): string {
    const selects = parts.map(
      (part) =>
        `select * from (select ${this.names(columns)} from ${source(part)} ${this.filter(part)}) as part`,
    );
    return selects.join(' union all ');
  }

  /** Builds everything after `from` in a count query. */
  groups(statement: Extract<Statement, { kind: 'count' }>, source: string): string {
    const columns = this.names(statement.groupBy);
    const rows = `${source} ${this.filter(statement)}`;
    const counted = statement.limit ? `(select ${columns} from ${rows}) as counted` : rows;
    return `${counted} group by ${columns}`;
  }

  /** `where … order by … limit …` */
  filter(selection: Selection): string {
    const { where, orderBy, isDescending, after, limit } = selection;
    const hidesIndexes = this.#syntax.needsIndexesHidden && 'key' in where;
    const conditions = Object.entries(where).map(([column, condition]) => {
      const text = this.#condition(column, condition!);
      return hidesIndexes && column !== 'key' ? `(${text}) is true` : text;
    });
    if (after) conditions.push(this.#after(selection));
    const order = orderBy?.map(
      (column) => this.#syntax.quote(column) + (isDescending ? ' desc' : ''),
    );
    return `where ${conditions.join(' and ')}${order ? ` order by ${order}` : ''}${limit ? ` limit ${limit}` : ''}`;
  }

  /**
   * Builds the condition for keyset pagination: either `(a, b) > (1, 2)` or
   * `a > 1 or a = 1 and b > 2`.
   */
  #after({ where, orderBy = [], isDescending, after = [] }: Selection): string {
    const beyond = isDescending ? '<' : '>';
    // Leave out columns that `where` already fixes, or the index scan would start over from the
    // first page.
    const columns = orderBy.filter((column, at) => where[column] !== after[at]);
    const values = columns.map((column) => this.#literal(column, after[orderBy.indexOf(column)]));
    const names = columns.map(this.#syntax.quote);
    if (!this.#syntax.scansForRowValues) return `(${names}) ${beyond} (${values})`;
    const ranges = names.map((_, last) =>
      names
        .slice(0, last + 1)
        .map((name, at) => `${name} ${at === last ? beyond : '='} ${values[at]}`)
        .join(' and '),
    );
    return `(${ranges.join(' or ')})`;
  }

  #condition(column: string, condition: Condition): string {
    const name = this.#syntax.quote(column);
    if (condition === null) return `${name} is null`;
    if (typeof condition !== 'object') return `${name} = ${this.#literal(column, condition)}`;
    if ('length' in condition)
      return `${name} in (${condition.map((value) => this.#literal(column, value))})`;
    const bounds = Object.entries(condition).map(
      ([bound, value]) =>
        `${name} ${bound === 'atLeast' ? '>=' : '<='} ${this.#literal(column, value)}`,
    );
    return bounds.join(' and ');
  }

  #literal(column: string, value: Value = null): string {
    return value === null ? 'null' : this.#syntax.literal(value, this.types[column]!);
  }
}
