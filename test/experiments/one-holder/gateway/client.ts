/**
 * A machine that sends packets to the gateway address. Its ARP table shows which host receives
 * them.
 */
import { execFile } from 'node:child_process';
import { createSocket, type Socket } from 'node:dgram';
import { promisify } from 'node:util';
import type { Network } from '#support/servers/network.ts';

const SEND_EVERY_MS = 100;
const DISCARD_PORT = 9;
const run = promisify(execFile);

export class GatewayClient {
  readonly #socket: Socket = createSocket('udp4');
  readonly #timer: NodeJS.Timeout;
  readonly #hosts: readonly string[];

  private constructor(hosts: readonly string[], addresses: readonly string[]) {
    this.#hosts = hosts;
    // Ignore errors, because nothing listens on the port that we send to.
    this.#socket.on('error', () => {});
    this.#timer = setInterval(() => {
      for (const address of addresses) this.#socket.send('', DISCARD_PORT, address, () => {});
    }, SEND_EVERY_MS);
  }

  static async start(network: Network, addresses: readonly string[]): Promise<GatewayClient> {
    const hosts = network.locations.map(async ({ within: [command = '', ...args] }) => {
      const { stdout } = await run(command, [...args, 'cat', '/sys/class/net/eth0/address']);
      return stdout.trim();
    });
    return new GatewayClient(await Promise.all(hosts), addresses);
  }

  /**
   * Returns the host that receives our packets for this address, or -1 if the ARP table has none.
   */
  async gateway(address: string): Promise<number> {
    const { stdout } = await run('ip', ['-o', 'neighbor', 'show', 'to', address]);
    return this.#hosts.findIndex((one) => stdout.includes(one));
  }

  close(): void {
    clearInterval(this.#timer);
    this.#socket.close();
  }
}
