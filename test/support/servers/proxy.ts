/**
 * A TCP proxy on loopback that can cut, reject, and redirect connections. It also counts round
 * trips.
 */
import { once } from 'node:events';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import { Transform } from 'node:stream';

export interface TcpProxy extends AsyncDisposable {
  readonly port: number;
  /** The port that new connections are forwarded to. If it's undefined, they're rejected. */
  target: number | undefined;
  readonly connections: number;
  /** The number of connections that were refused. */
  refused: number;
  /**
   * Closes the connection at index `at`, where 0 is the oldest. Without an index, it closes them
   * all.
   */
  cut(at?: number): void;
  /** Like `cut`, but with a TCP reset instead of an orderly close. */
  reset(): void;
  /** Like `cut`, but leaves the connections open and just stops forwarding data. */
  silence(at?: number): void;
  /** How many of the next connections are accepted but never get a response. */
  connectionsToHang: number;
  /**
   * How many bytes were sent into silenced connections. The count stops growing once the socket
   * buffers are full.
   */
  readonly swallowedBytes: number;
  /** New connections are refused while this many are open. There's no limit by default. */
  connectionsMax: number;
  /**
   * Forwards the next `count` matching requests, and then closes their connections instead of
   * delivering the responses.
   */
  loseResponses(request: RegExp, count: number): void;
  /** The number of responses that `loseResponses` has dropped. */
  lostResponses: number;
  /** The number of round trips started across all connections. Pipelined requests count as one. */
  roundTrips: number;
  close(): Promise<void>;
}

/** Starts a proxy for the `target` port. `delayMs` is added in each direction. */
export async function startProxy(target: number, { delayMs = 0 } = {}): Promise<TcpProxy> {
  const pairs = new Set<readonly Socket[]>();
  const bytesAtSilence = new Map<Socket, number>();
  let losing: { readonly request: RegExp; count: number } | undefined;
  const select = (at?: number): Socket[] =>
    [...pairs].filter((_, index) => at === undefined || index === at).flat();
  const server = createServer({ noDelay: true }, (inbound) => {
    if (proxy.target === undefined || pairs.size >= proxy.connectionsMax) {
      proxy.refused++;
      inbound.destroy();
      return;
    }
    const outbound = createConnection({ host: '127.0.0.1', port: proxy.target, noDelay: true });
    const pair = [inbound, outbound];
    pairs.add(pair);
    for (const [one, other] of [
      [inbound, outbound],
      [outbound, inbound],
    ] as const) {
      one.on('error', () => {});
      one.on('close', () => {
        pairs.delete(pair);
        other.destroy();
      });
      (delayMs > 0 ? one.pipe(delay(delayMs)) : one).pipe(other);
    }
    if (proxy.connectionsToHang > 0) {
      proxy.connectionsToHang--;
      proxy.silence(pairs.size - 1);
      return;
    }
    let responseBytes = -1;
    inbound.on('data', (chunk: Buffer) => {
      if (outbound.bytesRead > responseBytes) proxy.roundTrips++;
      responseBytes = outbound.bytesRead;
      if (!losing?.count || !losing.request.test(chunk.toString('latin1'))) return;
      losing.count--;
      outbound
        .unpipe()
        .resume()
        .once('data', () => {
          proxy.lostResponses++;
          outbound.destroy();
        });
    });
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
    get connections() {
      return pairs.size;
    },
    connectionsMax: Number.POSITIVE_INFINITY,
    connectionsToHang: 0,
    refused: 0,
    lostResponses: 0,
    roundTrips: 0,
    loseResponses: (request, count) => {
      losing = { request, count };
    },
    cut: (at) => {
      for (const socket of select(at)) socket.destroy();
    },
    reset: () => {
      for (const [inbound] of pairs) inbound!.resetAndDestroy();
    },
    silence: (at) => {
      for (const socket of select(at)) {
        socket.unpipe();
        socket.pause();
        if (!bytesAtSilence.has(socket)) bytesAtSilence.set(socket, socket.bytesRead);
      }
    },
    get swallowedBytes() {
      return [...bytesAtSilence].reduce(
        (sum, [{ bytesRead }, before]) => sum + bytesRead - before,
        0,
      );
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
