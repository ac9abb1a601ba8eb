/**
 * The interface shared by the `ioredis` and `redis` drivers. Both packages are optional, so we
 * don't import their types.
 */
import { importPeer } from '../../../peer.ts';
import type { Link } from '../link.ts';

export interface Address {
  readonly host: string;
  readonly port: number;
}

/** Connection settings for one server, parsed from a URL. */
export interface DriverSettings extends Address {
  readonly family: number;
  readonly username?: string | undefined;
  readonly password?: string | undefined;
  readonly db?: number | undefined;
  readonly tls?: { readonly servername?: string | undefined } | undefined;
}

/** Creates a link to one server without connecting it. `onError` may be called more than once. */
export type Endpoint = (
  onError: (error: unknown) => void,
) => Link & { connect(): Promise<unknown> };

export interface Topology {
  /** The servers to ask for the primary's address. If `primaryName` is set, they're Sentinels. */
  readonly seeds: readonly Endpoint[];
  readonly primaryName?: string | undefined;
  /** Returns the endpoint for an address from a seed. An empty host means the first seed's host. */
  locate(address: Address): Endpoint;
}

/** Translates the addresses that servers announce, for clients behind NAT. */
export type AddressMap =
  Readonly<Record<string, Address>> | ((address: string) => Address | null | undefined);

export function mapAddress({ host, port }: Address, map?: AddressMap): Partial<Address> {
  const key = `${host}:${port}`;
  return (typeof map === 'function' ? map(key) : map?.[key]) ?? (host ? { host, port } : { port });
}

/** Throws `unsupported` if the package can't be loaded. */
export function loadPackage<T>(name: 'ioredis' | 'redis'): Promise<T> {
  return importPeer(name, 'Redis');
}
