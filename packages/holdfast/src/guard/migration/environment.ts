/**
 * Rewrites every environment variable that points to the database, so that it points to the proxy
 * instead.
 */
import { decodeComponent } from '../../base/url.ts';

/** Settings for reaching the real server, which only the proxy needs. */
const ROUTE_PARAMETER =
  /^(ssl.*|host|hostaddr|port|password|channel_binding|require_auth|gssencmode)$/;
const ROUTE_VARIABLE = /^PG(SSL.*|HOSTADDR|SERVICE|CHANNELBINDING|REQUIRE.*|GSSENCMODE)$/;

export function parseDatabaseUrl(text = ''): URL | undefined {
  return /^postgres(ql)?:\/\//.test(text) && URL.canParse(text) ? new URL(text) : undefined;
}

/** Returns the changes to `env`. `undefined` removes a variable. */
export function environmentThroughProxy(
  env: NodeJS.ProcessEnv,
  database: URL,
  { port, password }: { readonly port: number; readonly password: string },
): NodeJS.ProcessEnv {
  const changes: NodeJS.ProcessEnv = {};
  // Always override DATABASE_URL. It may reach the same database through a pooler, and we can't
  // tell that from its address.
  for (const [name, value] of Object.entries({ ...env, DATABASE_URL: database.href })) {
    if (ROUTE_VARIABLE.test(name)) changes[name] = undefined;
    const url = parseDatabaseUrl(value);
    if (!url || placeOf(url) !== placeOf(database) || name === 'HOLDFAST_URL') continue;
    url.host = `127.0.0.1:${port}`;
    url.password = password;
    // Avoid `searchParams`, which encodes a space as `+`. libpq doesn't decode that.
    const kept = url.search
      .slice(1)
      .split('&')
      .filter((pair) => pair && !ROUTE_PARAMETER.test(pair.split('=')[0]!));
    url.search = [...kept, 'sslmode=disable'].join('&');
    changes[name] = url.href;
  }
  return {
    ...changes,
    PGHOST: '127.0.0.1',
    PGPORT: String(port),
    PGUSER: decodeComponent(database.username) || env.PGUSER,
    PGPASSWORD: password,
    PGDATABASE: decodeComponent(database.pathname.slice(1)) || env.PGDATABASE,
  };
}

function placeOf({ hostname, port, pathname, searchParams }: URL): string {
  return `${searchParams.get('host') ?? hostname}:${searchParams.get('port') ?? (port || 5432)}${pathname}`;
}
