/** Defines the job tables on MySQL. */
import { COLUMNS, type ColumnType, NAME_BYTES_MAX, type Table } from '../../jobs/store/schema.ts';
import { listIndexes, tableName } from '../tables/layout.ts';

/**
 * Names and IDs are `varbinary`. As `varchar`, they'd be too long to index, and comparisons would
 * ignore trailing spaces.
 */
const TYPES: Readonly<Record<ColumnType, string>> = {
  key: 'char(36) collate ascii_bin',
  word: 'varchar(16) collate ascii_bin',
  name: `varbinary(${NAME_BYTES_MAX})`,
  id: 'varbinary(1536)',
  text: 'longtext',
  integer: 'bigint',
  boolean: 'boolean',
  time: 'datetime(3)',
};

export function createTableSql(table: Table): string {
  const parts = [
    ...Object.entries(COLUMNS[table]).map(([column, type]) => `\`${column}\` ${TYPES[type]}`),
    'primary key (`key`)',
    ...listIndexes(table).map(
      ({ name, columns, isUnique }) =>
        `${isUnique ? 'unique ' : ''}index ${name} (\`${columns.join('`, `')}\`)`,
    ),
  ];
  return `create table if not exists ${tableName(table)} (${parts.join(', ')}) engine = InnoDB row_format = dynamic character set utf8mb4 collate utf8mb4_bin`;
}
