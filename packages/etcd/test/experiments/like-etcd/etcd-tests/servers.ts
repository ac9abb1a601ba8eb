/**
 * An HTTP API that lets etcd's test clusters start and stop our servers. `/start` takes a member's
 * configuration and returns a socket path, and `/stop` shuts that server down.
 */
import { createSecretKey, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, readFileSync, rmSync } from 'node:fs';
import { createServer, type IncomingMessage, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import type { TlsOptions } from 'node:tls';
import { systemClock } from '../../../../../holdfast/src/base/node/system.ts';
import type { EmbeddedOptions } from '../../../../src/kv/embedded-options.ts';
import { openFileKv } from '../../../../src/kv/file/kv.ts';
import { type AuthTokens, signedAuthTokens } from '../../../../src/server/access/tokens.ts';
import { serve } from '../../../../src/server/serve.ts';

const SECRET = createSecretKey(randomBytes(32));
/** The default of etcd. */
const TOKEN_TTL_SECONDS = 300;

interface StartRequest {
  readonly directory: string;
  readonly name: string;
  readonly advertise: string;
  /** `simple`, or `jwt,pub-key=…,priv-key=…,sign-method=RS256,ttl=1s`. */
  readonly authToken: string;
  /** In the following fields, 0 means etcd's default. */
  readonly tokenTtlSeconds: number;
  readonly quotaBytes: number;
  readonly requestBytes: number;
  readonly operations: number;
  readonly progressMs: number;
  readonly tls?: {
    readonly cert: string;
    readonly key: string;
    readonly ca?: string;
    /** In Go's notation. */
    readonly ciphers: readonly string[];
  };
}

export class Servers {
  readonly #http: Server;
  readonly #overrides: EmbeddedOptions;
  /** Functions that stop the running servers, by directory. */
  readonly #running = new Map<string, () => Promise<void>>();

  private constructor(overrides: EmbeddedOptions) {
    this.#overrides = overrides;
    this.#http = createServer((request, response) => {
      this.#answer(request).then(
        (answer) => response.end(answer),
        (error: unknown) => response.writeHead(500).end(String(error)),
      );
    });
  }

  /** `overrides` take precedence over the options that the tests request. */
  static async open(overrides: EmbeddedOptions = {}): Promise<Servers> {
    const servers = new Servers(overrides);
    servers.#http.listen(0, '127.0.0.1');
    await once(servers.#http, 'listening');
    return servers;
  }

  get url(): string {
    return `http://127.0.0.1:${(this.#http.address() as AddressInfo).port}`;
  }

  async close(): Promise<void> {
    this.#http.closeAllConnections();
    this.#http.close();
    await Promise.allSettled([...this.#running.values()].map((stop) => stop()));
  }

  async #answer(request: IncomingMessage): Promise<string> {
    const chunks: Buffer[] = [];
    for await (const chunk of request) chunks.push(chunk as Buffer);
    const body: unknown = JSON.parse(Buffer.concat(chunks).toString());
    if (request.url === '/start') return await this.#start(body as StartRequest);
    const { Directory } = body as { Directory: string };
    await this.#running.get(Directory)?.();
    this.#running.delete(Directory);
    return '';
  }

  async #start(request: StartRequest): Promise<string> {
    const { directory, quotaBytes, requestBytes, operations, progressMs } = request;
    mkdirSync(directory, { recursive: true });
    const kv = await openFileKv(join(directory, 'data'), {
      ...(quotaBytes > 0 && { quotaBytes }),
      ...(requestBytes > 0 && { requestBytesMax: requestBytes }),
      ...(operations > 0 && { operationsMax: operations }),
      progressInterval: progressMs,
      retainRevisions: 0,
      // etcd's tests expect revisions from 1, which a directory has only while the clock is before 2020.
      clock: { ...systemClock, wall: () => performance.now() },
      ...this.#overrides,
    });
    const path = join(directory, 'socket');
    rmSync(path, { force: true });
    const server = await serve({
      kv,
      listen: { path },
      name: request.name,
      advertise: [request.advertise],
      tokens: tokensOf(request),
      ...(request.tls && { tls: tlsOf(request.tls) }),
    });
    this.#running.set(directory, async () => {
      await server.drain(0);
      await kv.close();
    });
    return path;
  }
}

function tlsOf({ cert, key, ca, ciphers }: NonNullable<StartRequest['tls']>): TlsOptions {
  return {
    cert: readFileSync(cert),
    key: readFileSync(key),
    ...(ca && { ca: readFileSync(ca), requestCert: true, rejectUnauthorized: true }),
    ...(ciphers.length > 0 && { ciphers: ciphers.map(opensslName).join(':') }),
  };
}

/**
 * Converts Go's cipher name to OpenSSL's: `TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256` becomes
 * `ECDHE-RSA-AES128-GCM-SHA256`.
 */
function opensslName(name: string): string {
  return name
    .replace(/^TLS_/, '')
    .replace('_WITH_', '_')
    .replace(/AES_(\d+)/, 'AES$1')
    .replace(/(POLY1305)_SHA256$/, '$1')
    .replaceAll('_', '-');
}

/** In memory: the keys of stored tokens would take revisions that the tests do not expect. */
function tokensOf({ authToken, tokenTtlSeconds }: StartRequest): AuthTokens {
  const [, jwtTtl] = /ttl=(\d+)s/.exec(authToken) ?? [];
  const ttlMs = Number(jwtTtl ?? (tokenTtlSeconds || TOKEN_TTL_SECONDS)) * 1_000;
  return signedAuthTokens({ secret: SECRET, ttlMs, clock: systemClock });
}
