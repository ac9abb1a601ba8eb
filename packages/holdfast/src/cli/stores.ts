/** Helpers for the store URLs that operator commands take. */
import { withoutCredentials } from '../base/url.ts';
import { invalidArgument } from '../model/errors.ts';
import { pathOf } from '../storage/directory-url.ts';

const DATABASE_URL = /^(postgres(ql)?|mysql|mongodb(\+srv)?|sqlite):./i;

/** Whether the URL is a `file:` URL or a plain path. */
export function isDirectory(url: string): boolean {
  return !/^[a-z][a-z0-9+.-]+:/i.test(url) || /^file:/i.test(url);
}

/** Describes a store for use in messages, without its credentials. */
export function describeStore(url: string): string {
  return isDirectory(url) ? pathOf(url) : withoutCredentials(url);
}

/**
 * Returns the job database's URL, if one is configured. Throws `invalid-argument` if its scheme
 * isn't supported.
 */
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
  throw invalidArgument('--database must be postgres://…, mysql://…, mongodb://…, or sqlite:PATH.');
}

export function isPostgres(url: string): boolean {
  return /^postgres(ql)?:/i.test(url);
}

export function isMysqlOrMongo(url: string): boolean {
  return /^(mysql|mongodb(\+srv)?):/i.test(url);
}

/** Whether the URL is for a database server, which stores its application's locks by default. */
export function isDatabaseServer(url: string): boolean {
  return isPostgres(url) || isMysqlOrMongo(url);
}

/** Returns the path in a `sqlite:` URL, or `undefined` for any other URL. */
export function findSqliteFile(url: string): string | undefined {
  return /^sqlite:(?:\/\/)?(.*)/is.exec(url)?.[1];
}

export function isRedis(url: string): boolean {
  return /^rediss?(\+sentinel)?:/i.test(url);
}

export function isEtcd(url: string): boolean {
  return /^etcd(s|\+unix)?:/i.test(url);
}
