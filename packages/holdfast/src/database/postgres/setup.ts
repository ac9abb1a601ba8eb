/** Installs the guard's schema, and implements `protectTable` and `unprotectTable`. */
import type { Clock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import { PIN_SEARCH_PATH } from '../../postgres/facts.ts';
import {
  ENCODING,
  ensureNotLookalike,
  ensureNotPglite,
  IS_DURABLE,
  notDurableError,
  PRODUCT,
  requireUtf8,
} from '../../postgres/platforms.ts';
import { versionSql } from '../../postgres/steps.ts';
import { compareVersion, retryWhileBusy } from '../../postgres/upgrade.ts';
import { chooseDriver, type PostgresClient } from './clients/index.ts';
import { databaseError, findServerError } from './errors.ts';
import type { Driver, Query } from './gate.ts';
import { runScript, runStatements } from './gate.ts';
import { call } from './literal.ts';
import { HAS_WRONG_RIGHTS } from './sql/rights.ts';
import { GUARD_SCHEMA, tryInstallSql } from './sql/schema.ts';

const READ_VERSION = `select ${versionSql(GUARD_SCHEMA.name)} as result`;

export interface ProtectOptions {
  /**
   * The lock that protects the table. For one lock per row, put a column name in braces, as in
   * `orders/{id}`.
   */
  readonly lock: string;
  /**
   * The operations that require the lock. Defaults to all three, and `delete` also covers
   * `truncate`. Leave out `insert` if the database generates the ID.
   */
  readonly on?: readonly ('insert' | 'update' | 'delete')[] | undefined;
  /** Roles that can write without holding the lock, such as the role that runs your migrations. */
  readonly bypassRoles?: readonly string[] | undefined;
  /**
   * With `report`, PostgreSQL allows every write, and logs a warning for those it would have
   * rejected.
   * @default 'enforce'
   */
  readonly mode?: 'enforce' | 'report' | undefined;
}

/**
 * Makes PostgreSQL itself reject writes to a table from any transaction that doesn't hold its lock, even if that code doesn't
 * use Holdfast. The client must own the table. Calling it again replaces the other options, but throws `wrong-lock` if the lock
 * is different.
 */
export async function protectTable(
  client: PostgresClient,
  table: string,
  options: ProtectOptions,
): Promise<void> {
  checkOptions(options, { lock: 'string', on: true, bypassRoles: true, mode: true });
  const { lock, on = ['insert', 'update', 'delete'], bypassRoles = [], mode = 'enforce' } = options;
  if (![on, bypassRoles].every(Array.isArray)) {
    throw invalidArgument('`on` and `bypassRoles` must be arrays of strings.');
  }
  await changeProtection(client, call('protect', String(table), lock, on, bypassRoles, mode));
}

/** Undoes `protectTable`. */
export async function unprotectTable(client: PostgresClient, table: string): Promise<void> {
  await changeProtection(client, call('unprotect', String(table)));
}

async function changeProtection(client: PostgresClient, change: string): Promise<void> {
  const driver = await chooseDriver(client);
  await ensureInstalled(driver, systemClock);
  await runStatements(driver, systemClock, (query) => query(`select ${change}::text`));
}

/**
 * The options that determine which servers the guard accepts. Without `locks`, the server also has
 * to store the locks.
 */
export interface ServerUse {
  readonly allowUnsafe?: boolean | undefined;
  readonly locks?: unknown;
}

/** Throws `unsupported` if Holdfast can't keep its guarantees on this server. */
export async function checkServer(
  driver: Driver,
  clock: Clock,
  { allowUnsafe, locks }: ServerUse,
): Promise<void> {
  // Avoid `runStatements`, because PostgreSQL-compatible databases may not support the settings it
  // starts with.
  const opening = [`select ${PRODUCT} as result`];
  await runScript(driver, { clock, opening }, async ({ result, query }) => {
    ensureNotLookalike(result ?? '');
    if (!locks) ensureNotPglite(result ?? '');
    await query(PIN_SEARCH_PATH);
    requireUtf8((await query(`select ${ENCODING} as result`))!);
    if (!allowUnsafe && (await query(`select ${IS_DURABLE}::text as result`)) === 'false')
      throw notDurableError('{ allowUnsafe: true } to createHoldfast');
  }).catch((error) => Promise.reject(databaseError(error)));
}

/**
 * Installs or upgrades the schema and tests it. Throws `permission-denied` if the role lacks
 * privileges, `unsupported` if the schema can't be used, and `deadline-exceeded` if its tables stay
 * locked for too long during an upgrade.
 */
export async function prepareDatabase(driver: Driver, clock: Clock): Promise<void> {
  await ensureInstalled(driver, clock);
  await runStatements(driver, clock, async (query) => {
    const problem = await query(
      'select holdfast_guard.create_floor(), holdfast_guard.probe() as result',
    ).catch(adviseMigration("This role doesn't have permission to use fencing tokens"));
    if (problem) throw new HoldfastError('unsupported', problem);
  });
}

/**
 * Checks whether the schema is installed. Throws `unsupported` if it's too old or too new for this
 * version.
 */
export async function hasSchema(driver: Driver, clock: Clock): Promise<boolean> {
  const version = await runStatements(driver, clock, (query) => query(READ_VERSION));
  if (!version) return false;
  if (compareVersion(GUARD_SCHEMA, version) !== 'older') return true;
  throw new HoldfastError(
    'unsupported',
    'The holdfast_guard schema is older than this command expects. Run the same version of Holdfast as your application.',
  );
}

/**
 * Runs in separate transactions, because an upgrade step keeps its tables locked until it commits.
 */
function ensureInstalled(driver: Driver, clock: Clock): Promise<void> {
  return retryWhileBusy(GUARD_SCHEMA, () => runStatements(driver, clock, install), {
    findState: (cause) => findServerError(cause)?.state,
  });
}

async function install(query: Query): Promise<void> {
  await query(PIN_SEARCH_PATH);
  const isReady = async (): Promise<boolean> => {
    const version = await query(READ_VERSION);
    const age = compareVersion(GUARD_SCHEMA, version);
    // Leave a newer schema alone, because only the newer version knows which privileges it needs.
    if (age !== 'same') return age === 'newer';
    return (await query(`select ${HAS_WRONG_RIGHTS}::text as result`)) === 'false';
  };
  if (await isReady()) return;
  const problem =
    "The holdfast_guard schema is missing, is out of date, or has the wrong privileges, and this role doesn't have permission to install it";
  await query(tryInstallSql()).catch(adviseMigration(problem));
  // Check again, because `grant` and `revoke` only raise warnings if the role doesn't own the
  // schema.
  if (!(await isReady())) throw needsMigration(problem);
}

function adviseMigration(problem: string): (error: unknown) => never {
  return (error) => {
    throw findServerError(error)?.state === '42501' ? needsMigration(problem, error) : error;
  };
}

function needsMigration(problem: string, cause?: unknown): HoldfastError {
  const text = `${problem}. Run the output of \`holdfast sql --owner ROLE --app ROLE\` as a migration.`;
  return new HoldfastError('permission-denied', text, { cause });
}
