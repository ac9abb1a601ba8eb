/** A TCP proxy on loopback that can cut, refuse and redirect connections. */
import { once } from 'node:events';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import { Transform } from 'node:stream';

export interface TcpProxy extends AsyncDisposable {
  readonly port: number;
  /** The port for new connections. If undefined, they are refused. */
  target: number | undefined;
  /** Closes all current connections. */
  cut(): void;
  /** Keeps all current connections open but forwards no more data. */
  silence(): void;
  close(): Promise<void>;
}

/** `delayMs` applies to each direction. */
export async function startProxy(target: number, { delayMs = 0 } = {}): Promise<TcpProxy> {
  const sockets = new Set<Socket>();
  const server = createServer({ noDelay: true }, (inbound) => {
    if (proxy.target === undefined) {
      inbound.destroy();
      return;
    }
    const outbound = createConnection({ host: '127.0.0.1', port: proxy.target, noDelay: true });
    for (const [one, other] of [
      [inbound, outbound],
      [outbound, inbound],
    ] as const) {
      sockets.add(one);
      one.on('error', () => {});
      one.on('close', () => {
        sockets.delete(one);
        other.destroy();
      });
      (delayMs > 0 ? one.pipe(delay(delayMs)) : one).pipe(other);
    }
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const close = async (): Promise<void> => {
    proxy.cut();
    server.close();
    await once(server, 'close');
  };
  const proxy: TcpProxy = {
    port: (server.address() as AddressInfo).port,
    target,
    cut: () => {
      for (const socket of sockets) socket.destroy();
    },
    silence: () => {
      for (const socket of sockets) {
        socket.unpipe();
        socket.pause();
      }
    },
    close,
    [Symbol.asyncDispose]: close,
  };
  return proxy;
}

function delay(ms: number): Transform {
  return new Transform({
    transform(chunk, _, next) {
      setTimeout(() => this.push(chunk), ms);
      next();
    },
    flush: (done) => setTimeout(done, ms + 1),
  });
}
