/**
 * Takes control of the sockets that grpc-js opens, so that they never keep the process alive.
 * Otherwise, an open watch would, and so would a connection attempt to a dead machine, even after
 * `close()`.
 *
 * This needs two hooks that grpc-js marks as experimental: a resolver and a secure connector.
 * That's why `package.json` only accepts patch releases, and `process-exit.slow.test.ts` covers
 * both.
 */
import { once } from 'node:events';
import { isIP, type Socket } from 'node:net';
import { type ConnectionOptions, connect } from 'node:tls';
import { ChannelCredentials, type ChannelOptions, Client, experimental } from '@grpc/grpc-js';
import { CLIENT_CERTIFICATE_ADVICE, tlsAdvice } from 'holdfast/internal';
import { authorityOf, type Endpoint } from '../config.ts';

export class MemberSockets {
  readonly #endpoint: Endpoint;
  readonly #aborting = new AbortController();
  readonly #credentials: BackgroundCredentials;

  constructor(endpoint: Endpoint, tls: ConnectionOptions | undefined) {
    this.#endpoint = endpoint;
    this.#credentials = new BackgroundCredentials(endpoint.host, tls);
  }

  /** The likeliest fix if the latest connection attempt failed, based on how far it got. */
  get advice(): string | undefined {
    return this.#credentials.advice;
  }

  /** Creates a gRPC client that uses these sockets. */
  createClient(options: ChannelOptions): Client {
    const { host, port, path } = this.#endpoint;
    const { signal } = this.#aborting;
    const address = path ? { path, signal } : { host, port, signal };
    const target = `${SCHEME}:${authorityOf(this.#endpoint)}`;
    return new Client(target, this.#credentials, { ...options, address });
  }

  /** Destroys all sockets, including any that are still connecting. */
  destroy(): void {
    this.#credentials.isDestroyed = true;
    // On Node 20, destroying a socket inside one of node:http2's callbacks can corrupt the heap.
    setImmediate(() => this.#aborting.abort());
  }
}

const SCHEME = 'holdfast';

/** Hands grpc-js the `address` option, which it passes to `net.connect` along with its `signal`. */
class FixedResolver implements experimental.Resolver {
  readonly #report: () => void;
  #hasReported = false;

  constructor(_: unknown, listener: experimental.ResolverListener, options: ChannelOptions) {
    const endpoints = experimental.statusOrFromValue([{ addresses: [options.address] }]);
    this.#report = () => listener(endpoints, {}, null, '');
  }

  updateResolution(): void {
    if (!this.#hasReported) process.nextTick(this.#report);
    this.#hasReported = true;
  }

  destroy(): void {
    this.#hasReported = false;
  }

  static getDefaultAuthority({ path }: experimental.GrpcUri): string {
    return path;
  }
}

experimental.registerResolver(SCHEME, FixedResolver);

type ConnectorArguments = Parameters<ChannelCredentials['_createSecureConnector']>;

/** Receives each socket once it's connected, moves it to the background, and adds TLS if needed. */
class BackgroundCredentials extends ChannelCredentials {
  advice: string | undefined;
  isDestroyed = false;
  readonly #host: string;
  readonly #tls: ConnectionOptions | undefined;

  constructor(host: string, tls: ConnectionOptions | undefined) {
    super();
    this.#host = host;
    this.#tls = tls;
  }

  _isSecure(): boolean {
    return this.#tls !== undefined;
  }

  _equals(other: ChannelCredentials): boolean {
    return other === this;
  }

  _createSecureConnector(...args: ConnectorArguments): experimental.SecureConnector {
    return {
      ...ChannelCredentials.createInsecure()._createSecureConnector(...args),
      // grpc-js calls this at the start of each connection attempt. It can make one more attempt
      // after it's closed, and nothing would ever close that socket.
      waitForReady: async () => {
        if (this.isDestroyed) throw new Error('The connection has been closed.');
        this.advice = undefined;
      },
      connect: async (socket) => ({
        socket: await this.#secure(moveToBackground(socket)),
        secure: this._isSecure(),
      }),
    };
  }

  /**
   * We don't use grpc-js's own TLS, because it doesn't reload rotated certificates, drops most TLS
   * options, and sends an IP address as the server name, which Node.js has deprecated.
   */
  async #secure(socket: Socket): Promise<Socket> {
    if (!this.#tls) {
      this.advice = 'if it requires TLS, use an etcds:// URL';
      return socket;
    }
    this.advice = 'check that the server uses TLS';
    const host = this.#host;
    const name = isIP(host) ? {} : { servername: host };
    const secure = connect({ host, ...name, ...this.#tls, socket, ALPNProtocols: ['h2'] });
    secure.on('error', (error) => {
      this.advice = tlsAdvice(error) ?? this.advice;
    });
    await once(moveToBackground(secure), 'secureConnect');
    // With TLS 1.3, a server only rejects our certificate after we've finished the handshake.
    this.advice = CLIENT_CERTIFICATE_ADVICE;
    return secure;
  }
}

function moveToBackground(socket: Socket): Socket {
  // grpc-js calls `ref` whenever a call is open, including a watch.
  socket.unref().ref = () => socket;
  return socket.on('error', () => {});
}
