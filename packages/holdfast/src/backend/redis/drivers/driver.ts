/** The interface of the drivers for `ioredis` and `redis`. Both packages are optional, so their types are not imported. */
import { importPeer } from '../../../peer.ts';
import type { Link } from '../link.ts';

export interface Address {
  readonly host: string;
  readonly port: number;
}

/** The settings of one server, parsed from a URL. */
export interface DriverSettings extends Address {
  readonly family: number;
  readonly username?: string | undefined;
  readonly password?: string | undefined;
  readonly db?: number | undefined;
  readonly tls?: { readonly servername?: string | undefined } | undefined;
}

/** Makes a link to one server, which is not connected yet. It may call `onError` several times. */
export type Endpoint = (
  onError: (error: unknown) => void,
) => Link & { connect(): Promise<unknown> };

export interface Topology {
  /** The servers to ask for the primary. They are Sentinels if there is a `primaryName`. */
  readonly seeds: readonly Endpoint[];
  readonly primaryName?: string | undefined;
  /** Returns the endpoint of a server that a seed has named. An empty host stands for the host of the first seed. */
  locate(address: Address): Endpoint;
}

/** Translates the addresses that servers announce, for clients behind NAT. */
export type AddressMap =
  | Readonly<Record<string, Address>>
  | ((address: string) => Address | null | undefined);

export function mapAddress({ host, port }: Address, map?: AddressMap): Partial<Address> {
  const key = `${host}:${port}`;
  return (typeof map === 'function' ? map(key) : map?.[key]) ?? (host ? { host, port } : { port });
}

/** Errors: `unsupported`. */
export function loadPackage<T>(name: 'ioredis' | 'redis'): Promise<T> {
  return importPeer(name, 'Redis');
}
