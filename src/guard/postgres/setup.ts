/** Prepares a database: the guard's schema, and the protection of tables. */
import type { Clock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import { chooseDriver, type PostgresClient } from './clients/index.ts';
import { findServerError } from './errors.ts';
import { call } from './literal.ts';
import { HAS_WRONG_RIGHTS } from './sql/rights.ts';
import { installSql, SCHEMA_VERSION } from './sql/schema.ts';
import { type Driver, type Query, runStatements } from './transaction.ts';

export interface ProtectOptions {
  /** The lock of the table, or of each row: `orders/{id}`, where `id` is a column. */
  readonly lock: string;
  /** Leave out `insert` if the database generates the id. `delete` includes `truncate`. Default: all three. */
  readonly on?: readonly ('insert' | 'update' | 'delete')[] | undefined;
  /** Roles that write without a grant, such as that of migrations. */
  readonly bypassRoles?: readonly string[] | undefined;
  /** `report` allows every write, and makes the database log a warning where it would refuse. @default 'enforce' */
  readonly mode?: 'enforce' | 'report' | undefined;
}

/**
 * Makes the database refuse writes to a table in transactions that have shown no grant of its lock. The client must own
 * the table. A later call replaces the other options. Errors: `wrong-lock` if another lock was declared.
 */
export async function protectTable(
  client: PostgresClient,
  table: string,
  options: ProtectOptions,
): Promise<void> {
  checkOptions(options, { lock: 'string', on: true, bypassRoles: true, mode: true });
  const { lock, on = ['insert', 'update', 'delete'], bypassRoles = [], mode = 'enforce' } = options;
  if (![on, bypassRoles].every(Array.isArray)) {
    throw invalidArgument('`on` and `bypassRoles` are lists of names');
  }
  await changeProtection(client, call('protect', String(table), lock, on, bypassRoles, mode));
}

/** Ends the protection of `protectTable`. */
export async function unprotectTable(client: PostgresClient, table: string): Promise<void> {
  await changeProtection(client, call('unprotect', String(table)));
}

function changeProtection(client: PostgresClient, change: string): Promise<void> {
  return runStatements(chooseDriver(client), systemClock, async (query) => {
    await ensureInstalled(query);
    await query(`select ${change}::text`);
  });
}

/** Errors: `permission-denied`, `unsupported`. */
export function prepareDatabase(driver: Driver, clock: Clock): Promise<void> {
  return runStatements(driver, clock, async (query) => {
    await ensureInstalled(query);
    const problem = await query(
      'select holdfast_guard.create_floor(), holdfast_guard.probe() as answer',
    ).catch(adviseMigration('this role may not show grants'));
    if (problem) throw new HoldfastError('unsupported', problem);
  });
}

async function ensureInstalled(query: Query): Promise<void> {
  // A missing schema has wrong rights, too.
  const isReady = async () =>
    (await query(`select ${HAS_WRONG_RIGHTS}::text as answer`)) === 'false' &&
    (await query('select version::text as answer from holdfast_guard.version')) ===
      String(SCHEMA_VERSION);
  if (await isReady()) return;
  const problem =
    'the schema holdfast_guard is missing, or its version or rights differ, and this role may not install it';
  await query(installSql()).catch(adviseMigration(problem));
  // A role that does not own the schema gets only warnings from `grant` and `revoke`.
  if (!(await isReady())) throw needsMigration(problem);
}

function adviseMigration(problem: string): (error: unknown) => never {
  return (error) => {
    throw findServerError(error)?.state === '42501' ? needsMigration(problem, error) : error;
  };
}

function needsMigration(problem: string, cause?: unknown): HoldfastError {
  const text = `${problem}: run the output of \`holdfast sql --owner ROLE --app ROLE\` as a migration`;
  return new HoldfastError('permission-denied', text, { cause });
}
