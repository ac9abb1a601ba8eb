/** The part of the command line that the optional package `@holdfast/etcd` provides. */
import type { Backend } from '../backend/contract.ts';
import type { CopyOptions } from '../backend/copy.ts';
import { importPeer } from '../peer.ts';
import type { Format } from '../storage/file/format.ts';
import type { ClockReading } from './doctor/clock.ts';
import type { CommandLine } from './optional-packages.ts';

export interface EtcdCommandLine extends CommandLine<'@holdfast/etcd'> {
  loadStores(): Promise<ServerStores>;
}

/** What operators do with the store of a server. A `url` names a running server, or the directory of a stopped one. */
interface ServerStores {
  readonly SERVER_FORMAT: Format;
  openAsBackend(url: string, options: { readonly create: boolean }): Promise<Backend>;
  /** Like `openAsBackend`, but fails if a copy would miss data that this user cannot read. */
  openToCopy(url: string): Promise<Backend>;
  /** Also copies what is no record: accounts, tenants, and the data of etcd's own clients. */
  copyKeys(
    from: string,
    to: string,
    options: CopyOptions,
  ): Promise<{ keys: number; leases: number }>;
  rotateSigningKeys(
    url: string,
    options: { readonly discard: boolean },
  ): Promise<{ keyId: string; published: readonly string[] }>;
  backUp(url: string): AsyncIterable<Uint8Array>;
  readHealth(url: string): Promise<{ version: string; isCorrupt: boolean; isAlmostFull: boolean }>;
  /** Resolves with `undefined` if the server does not tell its time. */
  readClock(url: string): Promise<ClockReading | undefined>;
}

/** Errors: `unsupported` if the package is not installed. */
export async function loadServerStores(): Promise<ServerStores> {
  const { commandLine } = await importPeer<{ commandLine: EtcdCommandLine }>(
    '@holdfast/etcd',
    'the store of a server',
  );
  return await commandLine.loadStores();
}
