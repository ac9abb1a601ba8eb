/** The servers and stores that the commands for operators use. */
import { withoutCredentials } from '../base/url.ts';
import { invalidArgument } from '../model/errors.ts';
import { pathOf } from '../storage/directory-url.ts';

const DATABASE_URL = /^(postgres(ql)?|mysql|mongodb(\+srv)?|sqlite):./i;

export function serverUrl(given: string | undefined): string {
  return given ?? process.env.HOLDFAST_URL ?? 'etcd://127.0.0.1:2379';
}

/** `file:` or a plain path. */
export function isDirectory(url: string): boolean {
  return !/^[a-z][a-z0-9+.-]+:/i.test(url) || /^file:/i.test(url);
}

/** Names a store in messages, without credentials. */
export function describeStore(url: string): string {
  return isDirectory(url) ? pathOf(url) : withoutCredentials(url);
}

/** Where the jobs are, if anything names that. Errors: `invalid-argument`. */
export function findDatabaseUrl(values: {
  readonly database?: string | undefined;
  readonly url?: string | undefined;
}): string | undefined {
  const { env } = process;
  const { database = env.HOLDFAST_DATABASE, url } = values;
  if (database === undefined)
    return [url, env.DATABASE_URL, url ?? env.HOLDFAST_URL].find(
      (one) => one && DATABASE_URL.test(one),
    );
  if (DATABASE_URL.test(database)) return database;
  throw invalidArgument('--database: expected postgres://…, mysql://…, mongodb://… or sqlite:PATH');
}

export function isPostgres(url: string): boolean {
  return /^postgres(ql)?:/i.test(url);
}

export function isRedis(url: string): boolean {
  return /^rediss?(\+sentinel)?:/i.test(url);
}

/** The name of the product, if the locks are in a database of the user. */
export function databaseOf(url: string): string | undefined {
  if (isRedis(url)) return 'Redis';
  return isPostgres(url) ? 'PostgreSQL' : undefined;
}
