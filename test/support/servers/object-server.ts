/**
 * An in-memory object store with RFC 9110 conditional requests (`If-Match`, `If-None-Match`) and
 * S3-style ETags. It can emulate faults seen in real stores, and records every accepted write.
 * Objects live at `/bucket/key`.
 */
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { sleep } from '../../../packages/holdfast/src/base/clock.ts';
import { systemClock } from '../../../packages/holdfast/src/base/node/system.ts';

export interface ObjectServerFaults {
  /** Ignores all conditional headers on PUT requests. */
  ignoreConditions?: boolean;
  /** Ignores `If-Match`, but honors `If-None-Match: *`. */
  ignoreIfMatch?: boolean;
  /**
   * Waits this long between checking a condition and writing, so that concurrent PUT requests all
   * pass the check.
   */
  writeDelayMs?: number;
  /** How many PUT requests to apply before closing their connections without a response. */
  loseResponses?: number;
  /** How many conditional PUT requests get a 409 response, as they can from S3 under contention. */
  conflicts?: number;
}

export interface ObjectWrite {
  readonly key: string;
  readonly etag: string | undefined;
  readonly body: Buffer | undefined;
}

interface StoredObject {
  readonly body: Buffer;
  readonly etag: string;
}

export class ObjectServer {
  readonly faults: ObjectServerFaults = {};
  /** All accepted writes in order. A delete has no body. */
  readonly writes: ObjectWrite[] = [];
  readonly objects: Map<string, StoredObject> = new Map();
  readonly #server: Server;

  private constructor(server: Server) {
    this.#server = server;
  }

  static async start(): Promise<ObjectServer> {
    const server = createServer();
    const store = new ObjectServer(server);
    server.on('request', async (request, response) => {
      try {
        const body = await buffer(request);
        const { status, object, cut } = await store.#respond(request, body);
        if (cut) return void response.destroy();
        response.writeHead(status, object ? { etag: object.etag } : {});
        if (status === 404) response.end('<Error><Code>NoSuchKey</Code></Error>');
        else response.end(request.method === 'GET' ? object?.body : undefined);
      } catch {
        response.destroy();
      }
    });
    server.listen(0, '127.0.0.1');
    await once(server, 'listening');
    return store;
  }

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}/bucket`;
  }

  async close(): Promise<void> {
    this.#server.closeAllConnections();
    this.#server.close();
    await once(this.#server, 'close');
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  async #respond(
    { method, url = '/', headers }: IncomingMessage,
    body: Buffer,
  ): Promise<{
    readonly status: number;
    readonly object?: StoredObject;
    readonly cut?: boolean;
  }> {
    const key = decodeURIComponent(url.split('?', 1)[0]!.replace(/^\/[^/]*\//, ''));
    const present = this.objects.get(key);
    if (method === 'GET' || method === 'HEAD') {
      return present ? { status: 200, object: present } : { status: 404 };
    }
    if (method === 'DELETE') {
      if (present) this.writes.push({ key, etag: undefined, body: undefined });
      this.objects.delete(key);
      return { status: 204 };
    }
    if (method !== 'PUT') return { status: 405 };
    const ifMatch = headers['if-match'];
    const ifNoneMatch = headers['if-none-match'];
    const { faults } = this;
    if ((ifMatch ?? ifNoneMatch) && (faults.conflicts ?? 0) > 0) {
      faults.conflicts!--;
      return { status: 409 };
    }
    if (!faults.ignoreConditions) {
      if (ifNoneMatch === '*' && present) return { status: 412 };
      if (ifMatch !== undefined && !faults.ignoreIfMatch) {
        if (!present) return { status: 404 };
        if (ifMatch !== present.etag) return { status: 412 };
      }
    }
    if (faults.writeDelayMs) await sleep(systemClock, faults.writeDelayMs);
    const object = { body, etag: `"${createHash('md5').update(body).digest('hex')}"` };
    this.objects.set(key, object);
    this.writes.push({ key, etag: object.etag, body });
    if ((faults.loseResponses ?? 0) > 0) {
      faults.loseResponses!--;
      return { status: 0, cut: true };
    }
    return { status: 200, object };
  }
}
