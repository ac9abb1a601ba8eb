/**
 * Tracks which hosts hold an address. A single process reads every host's kernel events, so they
 * stay in order.
 */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import type { Network } from '#support/servers/network.ts';

interface Holders {
  readonly hosts: Set<number>;
  /** How many times two hosts held the address at once, and for how long in total. */
  shared: number;
  sharedMs: number;
  sharedSinceMs: number;
}

export class AddressLog {
  readonly #monitor: ChildProcess;
  readonly #hostOf = new Map<string, number>();
  readonly #addresses = new Map<string, Holders>();

  private constructor(network: Network) {
    const names = network.locations.map(({ within }) => within.at(-1));
    const ids = execFileSync('ip', ['netns', 'list-id'], { encoding: 'utf8' });
    for (const [, id = '', name] of ids.matchAll(/^nsid (\d+) .*name: (\S+)\)/gm)) {
      if (names.includes(name)) this.#hostOf.set(id, names.indexOf(name));
    }
    const args = ['-o', '-ts', 'monitor', 'address', 'all-nsid'];
    this.#monitor = spawn('ip', args, { stdio: ['ignore', 'pipe', 'ignore'] });
    createInterface({ input: this.#monitor.stdout! }).on('line', (line) => this.#record(line));
  }

  static async start(network: Network): Promise<AddressLog> {
    const log = new AddressLog(network);
    await once(log.#monitor, 'spawn');
    return log;
  }

  /** Returns the hosts that currently hold the address. */
  holders(address: string): readonly number[] {
    return [...this.#of(address).hosts];
  }

  /** Returns how many times two hosts held the address at once. */
  shared(address: string): number {
    return this.#of(address).shared;
  }

  sharedMs(address: string): number {
    const { hosts, sharedMs, sharedSinceMs } = this.#of(address);
    return Math.round(sharedMs + (hosts.size > 1 ? Date.now() - sharedSinceMs : 0));
  }

  close(): void {
    this.#monitor.kill('SIGKILL');
  }

  #of(address: string): Holders {
    let holders = this.#addresses.get(address);
    if (!holders) {
      holders = { hosts: new Set(), shared: 0, sharedMs: 0, sharedSinceMs: 0 };
      this.#addresses.set(address, holders);
    }
    return holders;
  }

  /**
   * Records one line from `ip monitor`, such as:
   * `[2026-12-24T12:00:00.123456] [nsid 0]Deleted 2: eth0    inet 10.0.0.1/24 …`
   */
  #record(line: string): void {
    const [, time = '', id = '', deleted, address = ''] =
      /^\[(\S+)\] \[nsid (\d+)\](Deleted )?.* inet (\S+)\//.exec(line) ?? [];
    const host = this.#hostOf.get(id);
    if (host === undefined) return;
    const atMs = Date.parse(time);
    const holders = this.#of(address);
    const before = holders.hosts.size;
    if (deleted) holders.hosts.delete(host);
    else holders.hosts.add(host);
    if (before < 2 && holders.hosts.size > 1) {
      holders.shared++;
      holders.sharedSinceMs = atMs;
    }
    if (before > 1 && holders.hosts.size < 2) holders.sharedMs += atMs - holders.sharedSinceMs;
  }
}
