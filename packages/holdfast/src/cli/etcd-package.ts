/** The part of the command line that the optional package `@holdfast/etcd` provides. */
import type { Engine } from '../engine/contract.ts';
import type { CopyOptions } from '../engine/copy.ts';
import { errorMessage } from '../model/errors.ts';
import { importPeer } from '../peer.ts';
import type { Format } from '../storage/file/format.ts';
import { Command } from './command.ts';
import type { ClockReading } from './doctor/clock.ts';

type EtcdCommand = 'run' | 'user' | 'role' | 'tenant' | 'demo';

export interface EtcdCommandLine {
  readonly commands: Record<EtcdCommand, () => Promise<{ readonly command: Command }>>;
  loadStores(): Promise<ServerStores>;
}

/** What operators do with the store of a server. A `url` names a running server, or the directory of a stopped one. */
interface ServerStores {
  readonly SERVER_FORMAT: Format;
  openAsEngine(url: string, options: { readonly create: boolean }): Promise<Engine>;
  /** Like `openAsEngine`, but fails if a copy would miss data that this user cannot read. */
  openToCopy(url: string): Promise<Engine>;
  /** Also copies what is no record: accounts, tenants, and the data of etcd's own clients. */
  copyKeys(
    from: string,
    to: string,
    options: CopyOptions,
  ): Promise<{ keys: number; leases: number }>;
  rotateSealKeys(
    url: string,
    options: { readonly discard: boolean },
  ): Promise<{ keyId: string; published: readonly string[] }>;
  backUp(url: string): AsyncIterable<Uint8Array>;
  readHealth(url: string): Promise<{ version: string; isCorrupt: boolean; isAlmostFull: boolean }>;
  /** Resolves with `undefined` if the server does not tell its time. */
  readClock(url: string): Promise<ClockReading | undefined>;
}

/** Without the package, a placeholder says what to install, so that help and completion still work. */
export async function loadEtcdCommand(name: EtcdCommand): Promise<{ readonly command: Command }> {
  return await loadCommandLine('this command').then(
    ({ commands }) => commands[name](),
    (error: unknown) => ({
      command: new Command(name)
        .description(`needs the package @holdfast/etcd\n\n${errorMessage(error)}`)
        .allowUnknownOption()
        .allowExcessArguments()
        .handle(() => Promise.reject(error)),
    }),
  );
}

/** Errors: `unsupported` if the package is not installed. */
export async function loadServerStores(): Promise<ServerStores> {
  return await (await loadCommandLine('the store of a server')).loadStores();
}

async function loadCommandLine(purpose: string): Promise<EtcdCommandLine> {
  const etcd: { commandLine: EtcdCommandLine } = await importPeer('@holdfast/etcd', purpose);
  return etcd.commandLine;
}
