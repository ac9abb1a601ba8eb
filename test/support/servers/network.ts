/**
 * A network of several hosts on this machine. Each host is a network namespace with its own link to a bridge. Links can be cut,
 * and so can the connections between hosts. Needs root and the packages in `NETWORK_NEEDS`.
 */
import { spawnSync } from 'node:child_process';
import type { NetworkLocation } from './etcd.ts';

export const NETWORK_NEEDS = { ip: 'iproute2', nft: 'nftables' } as const;
/** The reason to give when skipping a test because `Network.create` failed. */
export const NO_NETWORK = 'needs root and the permission to create network namespaces';

export class Network {
  readonly locations: readonly NetworkLocation[];
  /** This machine's address on the network. Clients can reach every host from here. */
  readonly hub: string;
  readonly #bridge: string;
  readonly #names: readonly string[];
  readonly #wires: readonly string[];
  /** Returns undefined if namespaces cannot be created. */
  static create(size: number): Network | undefined {
    if (process.getuid?.() !== 0 || !ip('-V') || !run('nft', '-v')) return undefined;
    const network = new Network(size);
    try {
      network.#build();
      return network;
    } catch {
      network.remove();
      return undefined;
    }
  }

  /** Whether this process may create namespaces. */
  static isPermitted(): boolean {
    const network = Network.create(1);
    network?.remove();
    return network !== undefined;
  }

  private constructor(size: number) {
    const id = process.pid.toString(36);
    const each = <T>(make: (i: number) => T): T[] =>
      Array.from({ length: size }, (_, i) => make(i));
    this.#bridge = `hfb${id}`;
    this.#names = each((i) => `hf-${id}-${i}`);
    this.#wires = each((i) => `hfv${id}${i}`);
    this.locations = each((i) => ({
      address: this.address(i + 1),
      within: ['ip', 'netns', 'exec', this.#names[i]!],
    }));
    this.hub = this.address(254);
  }

  /** Returns an address on this network. Host numbers from 200 to 253 are unused. */
  address(host: number): string {
    // RFC 2544 reserves these addresses for benchmarks, so no real host has them.
    return `198.${18 + (process.pid % 2)}.${(process.pid >> 1) % 250}.${host}`;
  }

  /** Disconnects a host from all the other hosts and from this machine. */
  cutWire(host: number): void {
    must('ip', 'link', 'set', this.#wires[host]!, 'down');
  }

  /**
   * Partitions `hosts` from `others`, which defaults to all the other hosts. This atomically
   * replaces any earlier partition. This machine can still reach every host.
   */
  partition(hosts: readonly number[], others: readonly number[] = this.#except(hosts)): void {
    const address = (host: number): string => this.locations[host]!.address;
    const pairs = hosts.flatMap((host) =>
      others.flatMap((other) => [
        `${address(host)} . ${address(other)}`,
        `${address(other)} . ${address(host)}`,
      ]),
    );
    const set = `bridge ${this.#bridge} cuts`;
    must('nft', `flush set ${set}; add element ${set} { ${pairs.join(', ')} }`);
  }

  /** Undoes all cuts. */
  heal(): void {
    run('nft', 'flush', 'set', 'bridge', this.#bridge, 'cuts');
    for (const wire of this.#wires) ip('link', 'set', wire, 'up');
  }

  remove(): void {
    run('nft', 'delete', 'table', 'bridge', this.#bridge);
    for (const name of this.#names) ip('netns', 'del', name);
    for (const wire of this.#wires) ip('link', 'del', wire);
    ip('link', 'del', this.#bridge);
  }

  #except(hosts: readonly number[]): number[] {
    return this.locations.map((_, i) => i).filter((i) => !hosts.includes(i));
  }

  #build(): void {
    must('ip', 'link', 'add', this.#bridge, 'type', 'bridge');
    must('ip', 'addr', 'add', `${this.hub}/24`, 'dev', this.#bridge);
    must('ip', 'link', 'set', this.#bridge, 'up');
    // Use a firewall, because routing rules wouldn't stop programs like keepalived that choose
    // their own network device.
    must(
      'nft',
      `table bridge ${this.#bridge} {
      set cuts {
        type ipv4_addr . ipv4_addr
      }
      chain forward {
        type filter hook forward priority 0
        ip saddr . ip daddr @cuts drop
      }
    }`,
    );
    for (const [i, name] of this.#names.entries()) {
      const wire = this.#wires[i]!;
      must('ip', 'netns', 'add', name);
      must('ip', 'link', 'add', wire, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', name);
      must('ip', 'link', 'set', wire, 'master', this.#bridge, 'up');
      must('ip', '-n', name, 'addr', 'add', `${this.locations[i]!.address}/24`, 'dev', 'eth0');
      must('ip', '-n', name, 'link', 'set', 'lo', 'up');
      must('ip', '-n', name, 'link', 'set', 'eth0', 'up');
    }
  }
}

function ip(...args: string[]): boolean {
  return run('ip', ...args);
}

function run(command: string, ...args: string[]): boolean {
  return spawnSync(command, args, { stdio: 'ignore' }).status === 0;
}

function must(command: string, ...args: string[]): void {
  if (!run(command, ...args)) throw new Error(`${command} ${args.join(' ')} failed`);
}
