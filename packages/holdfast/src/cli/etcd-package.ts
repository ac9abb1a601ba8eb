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

/**
 * Maintenance operations on a server's store. Each `url` is either a running server or a stopped
 * server's directory.
 */
interface ServerStores {
  readonly SERVER_FORMAT: Format;
  openAsBackend(url: string, options: { readonly create: boolean }): Promise<Backend>;
  /** Like `openAsBackend`, but fails if a copy would miss data that this user can't read. */
  openToCopy(url: string): Promise<Backend>;
  /**
   * Copies everything, not just records. That includes accounts, tenants, and keys written by other
   * etcd clients.
   */
  copyKeys(
    from: string,
    to: string,
    options: CopyOptions,
  ): Promise<{ keys: number; leases: number }>;
  backUp(url: string): AsyncIterable<Uint8Array>;
  readHealth(url: string): Promise<{ version: string; isCorrupt: boolean; isAlmostFull: boolean }>;
  /** Resolves to `undefined` if the server doesn't report its time. */
  readClock(url: string): Promise<ClockReading | undefined>;
}

/** Throws `unsupported` if `@holdfast/etcd` isn't installed. */
export async function loadServerStores(): Promise<ServerStores> {
  const { commandLine } = await importPeer<{ commandLine: EtcdCommandLine }>(
    '@holdfast/etcd',
    "managing a server's store",
  );
  return await commandLine.loadStores();
}
