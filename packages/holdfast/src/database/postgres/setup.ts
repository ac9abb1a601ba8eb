/** Prepares a database: the guard's schema, and the protection of tables. */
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
    throw invalidArgument('`on` and `bypassRoles` are lists of names');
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

/** The options of the guard that decide which servers it accepts. Without `locks`, the server keeps the locks. */
export interface ServerUse {
  readonly allowUnsafe?: boolean | undefined;
  readonly locks?: unknown;
}

/** Errors: `unsupported`. */
export async function checkServer(
  driver: Driver,
  clock: Clock,
  { allowUnsafe, locks }: ServerUse,
): Promise<void> {
  // Other products may not know the settings with which `runStatements` begins.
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

/** Errors: `permission-denied`, `unsupported`; `deadline-exceeded` if an upgrade finds its tables in use for long. */
export async function prepareDatabase(driver: Driver, clock: Clock): Promise<void> {
  await ensureInstalled(driver, clock);
  await runStatements(driver, clock, async (query) => {
    const problem = await query(
      'select holdfast_guard.create_floor(), holdfast_guard.probe() as result',
    ).catch(adviseMigration('this role may not show grants'));
    if (problem) throw new HoldfastError('unsupported', problem);
  });
}

/** Errors: `unsupported` if this version cannot use the schema as it is. */
export async function hasSchema(driver: Driver, clock: Clock): Promise<boolean> {
  const version = await runStatements(driver, clock, (query) => query(READ_VERSION));
  if (!version) return false;
  if (compareVersion(GUARD_SCHEMA, version) !== 'older') return true;
  throw new HoldfastError(
    'unsupported',
    'the schema holdfast_guard is older than this command: use the version of your application',
  );
}

/** Has transactions of its own, because a step keeps its tables locked until the commit. */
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
    // Only a newer version knows which rights its schema needs.
    if (age !== 'same') return age === 'newer';
    return (await query(`select ${HAS_WRONG_RIGHTS}::text as result`)) === 'false';
  };
  if (await isReady()) return;
  const problem =
    'the schema holdfast_guard is missing or older than this version, or its rights differ, and this role may not install it';
  await query(tryInstallSql()).catch(adviseMigration(problem));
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
