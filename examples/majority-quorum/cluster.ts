// Runs three etcd members on this machine until the process exits. They talk to each other through
// TCP proxies, so one member can be cut off from its peers without root or firewall rules.
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import { constants, tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

const ELECTION_MS_MAX = 60_000;
const INSTALL_ETCD = `This needs etcd, which isn't on your PATH. Here's how to get it:
  Debian or Ubuntu:  sudo apt-get install etcd-server
  macOS:             brew install etcd
  Without root:      unpack a release from https://github.com/etcd-io/etcd/releases and add it to PATH`;

interface Member {
  readonly name: string;
  readonly clientPort: number;
  /** The port on which the member really listens for its peers. */
  readonly peerPort: number;
  /** The port that the member advertises to its peers, where its proxy listens. */
  readonly proxyPort: number;
}

interface Cluster {
  readonly members: readonly Member[];
  readonly processes: readonly ChildProcess[];
  /** A temporary directory that's deleted when this process exits. */
  readonly directory: string;
  /** Cuts the member off from its peers in both directions. Clients can still reach it. */
  isolate(member: Member): void;
  heal(): void;
}

const http = (port: number) => `http://127.0.0.1:${port}`;

export async function startCluster(): Promise<Cluster> {
  if (spawnSync('etcd', ['--version']).error) {
    console.error(INSTALL_ETCD);
    process.exit(1);
  }
  const ports = await findFreePorts(9);
  const members = ['etcd-1', 'etcd-2', 'etcd-3'].map((name) => ({
    name,
    clientPort: ports.pop()!,
    peerPort: ports.pop()!,
    proxyPort: ports.pop()!,
  }));
  const isolated = new Set<number>();
  for (const member of members) startProxy(member, isolated);

  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.on(signal, () => process.exit(128 + constants.signals[signal]));
  }
  const directory = mkdtempSync(join(tmpdir(), 'etcd-cluster-'));
  const processes = members.map((member) => startMember(member, members, directory));
  process.once('exit', () => {
    for (const child of processes) child.kill('SIGKILL');
    rmSync(directory, { recursive: true, force: true, maxRetries: 10 });
  });

  await findLeader(members);
  return {
    members,
    processes,
    directory,
    isolate: ({ proxyPort }) => isolated.add(proxyPort),
    heal: () => isolated.clear(),
  };
}

/** Returns the Holdfast URL for a client that only connects to these members. */
export function urlOf(members: readonly Member[]): string {
  return `etcd://${members.map(({ clientPort }) => `127.0.0.1:${clientPort}`).join(',')}`;
}

/** Asks a member whether it considers itself the leader. Throws if it doesn't respond. */
export async function isLeader({ clientPort }: Member): Promise<boolean> {
  const response = await fetch(`${http(clientPort)}/v3/maintenance/status`, {
    method: 'POST',
    body: '{}',
    signal: AbortSignal.timeout(5_000),
  });
  const status = (await response.json()) as { header: { member_id: string }; leader?: string };
  return status.leader === status.header.member_id;
}

/** Waits until one of these members is the leader. */
export async function findLeader(members: readonly Member[]): Promise<Member> {
  const deadline = performance.now() + ELECTION_MS_MAX;
  while (performance.now() < deadline) {
    for (const member of members) {
      if (await isLeader(member).catch(() => false)) return member;
    }
    await sleep(100);
  }
  throw new Error(`etcd didn't elect a leader within ${ELECTION_MS_MAX / 1_000} seconds`);
}

function startMember(member: Member, members: readonly Member[], directory: string): ChildProcess {
  const flags = {
    name: member.name,
    'data-dir': join(directory, member.name),
    'listen-client-urls': http(member.clientPort),
    'advertise-client-urls': http(member.clientPort),
    'listen-peer-urls': http(member.peerPort),
    'initial-advertise-peer-urls': http(member.proxyPort),
    'initial-cluster': members.map(({ name, proxyPort }) => `${name}=${http(proxyPort)}`).join(','),
    logger: 'zap',
    'log-level': 'fatal',
  };
  const args = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
  return spawn('etcd', args, { stdio: ['ignore', 'ignore', 'inherit'] });
}

/**
 * Forwards connections from the member's peers, unless either end is isolated. Peers dial each
 * other in both directions, so closing the isolated member's own proxy wouldn't be enough. Every
 * Raft connection starts with an HTTP header that has the dialer's advertised URL, which tells us
 * who's on the other end.
 */
function startProxy({ peerPort, proxyPort }: Member, isolated: ReadonlySet<number>): void {
  createServer((dialer) => {
    const target = createConnection(peerPort, '127.0.0.1');
    let dialerPort = 0;
    const forward = (from: Socket, to: Socket) => {
      from.on('data', (data) => {
        if (isolated.has(proxyPort) || isolated.has(dialerPort)) from.destroy();
        else to.write(data);
      });
      from.on('error', () => {}).on('close', () => to.end());
    };
    dialer.on('data', (data) => {
      dialerPort ||= Number(/^x-peerurls: .*:(\d+)/im.exec(String(data))?.[1] ?? 0);
    });
    forward(dialer, target);
    forward(target, dialer);
  }).listen(proxyPort, '127.0.0.1');
}

async function findFreePorts(count: number): Promise<number[]> {
  const servers = Array.from({ length: count }, () => createServer().listen(0, '127.0.0.1'));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server) => (server.address() as AddressInfo).port);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports;
}
