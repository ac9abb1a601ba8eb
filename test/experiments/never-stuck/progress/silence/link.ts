/**
 * The network between one replica and its database, which can go silent at a chosen request. Unlike
 * `startProxy`, it doesn't tell one end of a silent connection that the other end has closed it.
 * Otherwise, a client that gave up would free its locks on the server.
 */
import { once } from 'node:events';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';

export interface Fault {
  /** `silenced` only affects the connections that are open. With `cut off`, new ones hang too. */
  readonly kind: 'silenced' | 'cut off';
  /** Just before a request, the server never gets it. Just after, only its response is lost. */
  readonly when: 'before' | 'after';
}

interface Connection {
  readonly sockets: readonly Socket[];
  isSilent: boolean;
}

export class Link {
  /** Sees each request before the server does, and returns a fault to make it strike there. */
  onRequest: ((request: string) => Fault | undefined) | undefined;
  readonly #server = createServer({ noDelay: true });
  readonly #connections: Connection[] = [];
  #isCutOff = false;

  /** Starts forwarding to the `target` port, and returns the port to connect to. */
  async listen(target: number): Promise<number> {
    this.#server.on('connection', (client) => this.#accept(client, target));
    await once(this.#server.listen(0, '127.0.0.1'), 'listening');
    return (this.#server.address() as AddressInfo).port;
  }

  /** Lets new connections through again. The silent ones stay silent. */
  reconnect(): void {
    this.#isCutOff = false;
  }

  /** Undoes the fault, so that the replica can shut down. */
  repair(): void {
    this.reconnect();
    for (const { sockets, isSilent } of this.#connections)
      if (isSilent) for (const socket of sockets) socket.destroy();
  }

  close(): void {
    this.#server.close();
    for (const { sockets } of this.#connections) for (const socket of sockets) socket.destroy();
  }

  #accept(client: Socket, port: number): void {
    client.on('error', () => {});
    client.allowHalfOpen = true;
    if (this.#isCutOff) {
      this.#connections.push({ sockets: [client], isSilent: true });
      return;
    }
    const server = createConnection({
      host: '127.0.0.1',
      port,
      noDelay: true,
      allowHalfOpen: true,
    });
    const connection = { sockets: [client, server], isSilent: false };
    this.#connections.push(connection);
    const hangUp = (): void => {
      if (!connection.isSilent) for (const socket of connection.sockets) socket.destroySoon();
    };
    for (const socket of connection.sockets) socket.on('end', hangUp).on('error', hangUp);
    server.on('data', (chunk) => connection.isSilent || client.write(chunk));
    client.on('data', (chunk) => {
      if (connection.isSilent) return;
      const fault = this.onRequest?.(chunk.toString('latin1'));
      if (fault?.when !== 'before') server.write(chunk);
      if (fault) this.#strike(fault);
    });
  }

  #strike({ kind }: Fault): void {
    this.#isCutOff = kind === 'cut off';
    for (const connection of this.#connections) connection.isSilent = true;
  }
}
