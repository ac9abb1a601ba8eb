/** Opens the backend on the database of a URL, or of a pool of `pg`. */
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
  /** The schema of the tables. It is created if it is missing. @default 'holdfast' */
  readonly schema?: string | undefined;
  /** With false, a missing schema is the error `not-found`, and an older one is not upgraded. @default true */
  readonly create?: boolean | undefined;
  /** Behind a pooler: the longest pause between two polls of a client that waits. @default 250 */
  readonly pollInterval?: Duration | undefined;
  /** Accept a server with `fsync` off, which can lose acknowledged changes. For development and tests. It can also be in the URL. */
  readonly allowUnsafe?: boolean | undefined;
  /** Aborts the opening of the backend. */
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
        // The error has no `cause`, because that may contain the password.
        throw invalidArgument(
          `cannot use the PostgreSQL URL (${errorMessage(error)}): check the files that it names, and percent-encode / # ? and % in a password`,
        );
      }
    },
  };
}
