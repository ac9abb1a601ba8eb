/**
 * Parses `redis[s]://user:password@host:port/db` and
 * `redis[s]+sentinel://user:password@a,b/name/db` URLs.
 */
import { isIP } from 'node:net';
import { decodeComponent, withoutCredentials } from '../../../base/url.ts';
import { errorMessage, invalidArgument } from '../../../model/errors.ts';
import type { Address, DriverSettings, Endpoint, Topology } from './driver.ts';

const URL_PARTS =
  /^redis(s)?(\+sentinel)?:\/\/(?:([^:/]*)(?::(.*))?@)?([^/?@]*)\/?([^?]*)\??(.*)$/i;

export function readUrl(url: string, endpoint: (settings: DriverSettings) => Endpoint): Topology {
  const [isUrl, isTls, isSentinel, user, password, hosts = '', path = '', query] =
    URL_PARTS.exec(url) ?? [];
  const [isPath, name, db] = (isSentinel ? /^([^/]+)\/?(\d*)$/ : /^()(\d*)$/).exec(path) ?? [];
  const addresses = hosts.split(',').map((text) => parseAddress(text, isSentinel ? 26_379 : 6_379));
  if (!isUrl || isPath === undefined || addresses.some(({ port }) => !(port < 65_536))) {
    throw invalidArgument(
      `${JSON.stringify(withoutCredentials(url))} isn't a valid Redis URL. Use the format redis://user:password@host:6379/0 or redis+sentinel://a:26379,b:26379/name.`,
    );
  }
  const family = parseFamily(new URLSearchParams(query));
  const firstHost = addresses[0]?.host || 'localhost';
  const login = {
    username: user ? decodeComponent(user) : undefined,
    // The environment variable lets users keep the password off the command line.
    password: password ? decodeComponent(password) : user && (process.env.HOLDFAST_PASSWORD ?? ''),
  };
  const at = (address: Address, more?: Partial<DriverSettings>): Endpoint => {
    const host = address.host || firstHost;
    // A cluster announces IP addresses, but its certificate is for the host name in the URL.
    const servername = [host, firstHost].find((each) => !isIP(each));
    return endpoint({ ...address, host, family, tls: isTls ? { servername } : undefined, ...more });
  };
  const locate = (address: Address): Endpoint => at(address, { ...login, db: Number(db) });
  if (!name) return { seeds: addresses.map(locate), locate };
  const words = [login.username, login.password].filter((word) => word !== undefined);
  const seeds = addresses.map((address) => logInOnDemand(at(address), words));
  return { seeds, primaryName: decodeComponent(name), locate };
}

/**
 * Parses `family`, the IP version that some providers put in their URLs. The backend has already
 * removed its own options from the query, so anything else is an error.
 */
function parseFamily(query: URLSearchParams): number {
  const [unknown] = [...query].find((pair) => !/^family=[046]$/.test(pair.join('='))) ?? [];
  if (unknown === undefined) return Number(query.get('family'));
  throw invalidArgument(
    `Can't use ${JSON.stringify(unknown)} in a Redis URL. The supported parameters are prefix, backendId, replicas, acceptLoss, and family (0, 4, or 6). To set driver options, pass a client instead.`,
  );
}

function parseAddress(text: string, defaultPort: number): Address {
  const match = /^(?:\[(.+)\]|([^:]*))(?::(\d+))?$/.exec(text);
  const port = match ? Number(match[3] ?? defaultPort) : Number.NaN;
  return { host: match?.[1] ?? match?.[2] ?? '', port };
}

/**
 * Authenticates only if the Sentinel requires it. Sentinels either share their servers' password or
 * don't have one, and a Sentinel without a password rejects `AUTH`.
 */
function logInOnDemand(endpoint: Endpoint, login: readonly string[]): Endpoint {
  return (onError) => {
    const link = endpoint(onError);
    const send = (words: readonly string[]): Promise<unknown> =>
      link.send(words).catch(async (error) => {
        if (login.length === 0 || !errorMessage(error).startsWith('NOAUTH')) throw error;
        await link.send(['AUTH', ...login]);
        return await link.send(words);
      });
    return { ...link, send };
  };
}
