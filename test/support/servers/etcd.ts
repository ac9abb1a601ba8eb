/** Starts real etcd, either a single member or a cluster. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { locate } from '../../../scripts/packages.mjs';
import {
  accepts,
  COMMAND_MS_MAX,
  type Daemon,
  freePort,
  freshDirectory,
  startDaemon,
} from './daemon.ts';

export interface Etcd extends Daemon {
  /** `http://127.0.0.1:PORT` */
  readonly url: string;
  /** Starts the member again after `kill()`, on the same port and files. */
  restart(): Promise<Etcd>;
}

export interface EtcdCluster extends AsyncDisposable {
  readonly members: readonly Etcd[];
  readonly urls: readonly string[];
  stop(): Promise<void>;
}

export interface EtcdOptions {
  /** Extra command-line flags, such as `['--quota-backend-bytes', '16777216']`. */
  readonly args?: readonly string[];
  /** If you choose `https`, pass the certificate flags in `args`. */
  readonly scheme?: 'http' | 'https';
  /** The network location of each member, if it is not loopback. */
  readonly locations?: readonly NetworkLocation[];
}

export interface NetworkLocation {
  readonly address: string;
  /** A prefix for the command: `['ip', 'netns', 'exec', 'name']`. */
  readonly within: readonly string[];
}

interface MemberConfig {
  readonly name: string;
  readonly directory: string;
  readonly clientPort: number;
  readonly peerPort: number;
  readonly location: NetworkLocation;
}

const LOOPBACK: NetworkLocation = { address: '127.0.0.1', within: [] };

export async function startEtcd(options: EtcdOptions = {}): Promise<Etcd> {
  const config = await configureMember(0, options);
  return await serve(config, [config], options);
}

export async function startEtcdCluster(size = 3, options: EtcdOptions = {}): Promise<EtcdCluster> {
  const configs: MemberConfig[] = [];
  for (let i = 0; i < size; i++) configs.push(await configureMember(i, options));
  // Start the members concurrently, because none of them responds until a majority is running.
  const members = await Promise.all(configs.map((config) => serve(config, configs, options)));
  const stop = async (): Promise<void> => {
    await Promise.all(members.map((member) => member.stop()));
  };
  return { members, urls: members.map(({ url }) => url), stop, [Symbol.asyncDispose]: stop };
}

/** Returns the URL with which Holdfast connects to these members, in this order. */
export function etcdUrl(...members: readonly Pick<Etcd, 'url'>[]): string {
  return `etcd://${members.map(({ url }) => new URL(url).host).join(',')}`;
}

/** Returns the version of the etcd that the tests start, such as `3.4.23`. */
export function etcdVersion(): string {
  const output = execFileSync(locate('etcd') ?? 'etcd', ['--version'], {
    encoding: 'utf8',
    timeout: COMMAND_MS_MAX,
  });
  return /\d\S+/.exec(output)![0];
}

export function isEtcdAtLeast(version: string): boolean {
  return etcdVersion().localeCompare(version, 'en', { numeric: true }) >= 0;
}

/** Runs `etcdctl` against a member, and returns what it printed. Throws if the command fails. */
export function etcdctl({ url }: Pick<Etcd, 'url'>, ...args: string[]): string {
  return execFileSync(locate('etcdctl') ?? 'etcdctl', ['--endpoints', url, ...args], {
    env: { ...process.env, ETCDCTL_API: '3' },
    encoding: 'utf8',
    stdio: 'pipe',
    timeout: 30_000,
  });
}

/** Calls a method of etcd's JSON API, such as `kv/put`. Keys and values are in base64. */
export function callEtcd(
  { url, token }: Pick<Etcd, 'url'> & { readonly token?: string },
  method: string,
  request: object,
): Promise<Response> {
  return fetch(`${url}/v3/${method}`, {
    method: 'POST',
    headers: token ? { authorization: token } : {},
    body: JSON.stringify(request),
    signal: AbortSignal.timeout(COMMAND_MS_MAX),
  });
}

async function configureMember(index: number, { locations }: EtcdOptions): Promise<MemberConfig> {
  return {
    name: `m${index}`,
    directory: freshDirectory('etcd'),
    clientPort: await freePort(),
    peerPort: await freePort(),
    location: locations?.[index] ?? LOOPBACK,
  };
}

const at = ({ location }: MemberConfig, port: number): string =>
  `http://${location.address}:${port}`;

async function serve(
  config: MemberConfig,
  all: readonly MemberConfig[],
  options: EtcdOptions,
): Promise<Etcd> {
  const { scheme = 'http' } = options;
  const url = at(config, config.clientPort).replace('http', scheme);
  const peerUrl = at(config, config.peerPort);
  const command = [...config.location.within, locate('etcd') ?? 'etcd'];
  const daemon = await startDaemon({
    command: command[0]!,
    args: [
      ...command.slice(1),
      ...['--name', config.name, '--data-dir', join(config.directory, 'data')],
      ...['--listen-client-urls', url, '--advertise-client-urls', url],
      ...['--listen-peer-urls', peerUrl, '--initial-advertise-peer-urls', peerUrl],
      ...['--initial-cluster', all.map((one) => `${one.name}=${at(one, one.peerPort)}`).join(',')],
      ...['--logger', 'zap', '--log-level', 'error'],
      ...(options.args ?? []),
    ],
    port: config.clientPort,
    directory: config.directory,
    ready: async () =>
      scheme === 'https' ? await accepts(config.clientPort) : (await fetch(`${url}/health`)).ok,
  });
  return { ...daemon, url, restart: () => serve(config, all, options) };
}
