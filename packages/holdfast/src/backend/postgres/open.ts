/** Opens the PostgreSQL backend from a URL or a `pg` pool. */
import { toHex } from '../../base/bytes.ts';
import type { Clock } from '../../base/clock.ts';
import { systemClock, systemRandom } from '../../base/node/system.ts';
import type { Random } from '../../base/random.ts';
import { type Duration, parseDuration } from '../../model/duration.ts';
import { errorMessage, invalidArgument } from '../../model/errors.ts';
import type { OptionNames } from '../../model/options.ts';
import { type Connector, connectLikePool, loadPg, type PgPool } from '../../postgres/driver.ts';
import type { Backend, OnRetry } from '../contract.ts';
import { DatabaseBackend } from '../database/backend.ts';
import { makeFirstContact } from '../database/first-contact.ts';
import { PostgresConnection } from './connection.ts';
import { PostgresDatabase } from './database.ts';
import { checkSchema, prepare } from './schema.ts';

export interface PostgresOptions {
  /** The schema for the lock tables. It's created if it doesn't exist. @default 'holdfast' */
  readonly schema?: string | undefined;
  /**
   * Whether to create and upgrade the schema automatically. If false, a missing schema throws
   * `not-found`, and an outdated schema throws `unsupported`.
   * @default true
   */
  readonly create?: boolean | undefined;
  /**
   * Maximum time between polls while waiting for a lock behind a connection pooler. @default 250
   */
  readonly pollInterval?: Duration | undefined;
  /**
   * Accept a server that has `fsync` turned off. Such a server can lose acknowledged changes, so
   * use this only in development and tests. You can also add `?allowUnsafe=true` to the URL.
   */
  readonly allowUnsafe?: boolean | undefined;
  /** Cancels opening the backend. */
  readonly signal?: AbortSignal | undefined;
  /** @internal */
  readonly clock?: Clock | undefined;
  /** @internal */
  readonly random?: Random | undefined;
}

export const URL_OPTIONS: OptionNames<PostgresOptions> = {
  schema: 'string',
  create: 'boolean',
  pollInterval: true,
  allowUnsafe: 'boolean',
  signal: true,
  clock: true,
  random: true,
};

export async function open(
  target: string | PgPool,
  options: PostgresOptions = {},
  onRetry?: OnRetry,
): Promise<Backend> {
  const { clock = systemClock, random = systemRandom, signal } = options;
  const { allowUnsafe = typeof target === 'string' && /[?&]allowUnsafe=true(&|$)/.test(target) } =
    options;
  const schema = checkSchema(options.schema ?? 'holdfast');
  const pollMsMax = parseDuration(options.pollInterval ?? 250, 'pollInterval');
  const connector =
    typeof target === 'string' ? await connectByUrl(target) : connectLikePool(target);
  const main = new PostgresConnection(connector, clock);
  try {
    const { isDirect, role } = await makeFirstContact(
      () => prepare(main, { schema, allowUnsafe, signal, create: options.create }),
      { clock, random, signal, onRetry },
    );
    const channel = isDirect ? `holdfast_${toHex(random.bytes(16))}` : undefined;
    return new DatabaseBackend(
      new PostgresDatabase({ connector, main, clock, schema, role, channel, pollMsMax }),
    );
  } catch (error) {
    main.close();
    throw error;
  }
}

async function connectByUrl(connectionString: string): Promise<Connector> {
  const { Client } = await loadPg();
  return {
    create() {
      try {
        return new Client({ connectionString, keepAlive: true, application_name: 'holdfast' });
      } catch (error) {
        // Don't attach the original error as `cause`, because it may contain the password.
        throw invalidArgument(
          `Can't use the PostgreSQL URL (${errorMessage(error)}). Check any files that it refers to, and percent-encode / # ? and % in the password.`,
        );
      }
    },
  };
}
