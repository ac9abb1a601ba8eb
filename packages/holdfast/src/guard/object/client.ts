/**
 * A minimal client for S3-like stores, which uses `fetch`, and AWS Signature Version 4 for stores that need it.
 * Any other function that signs requests can be used instead.
 */
import { createHash } from 'node:crypto';
import { abortable } from '../../base/abort.ts';
import type { Clock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { readBody } from '../../base/read-body.ts';
import { type Duration, parseDurationStrict } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';

/** @beta */
export interface ObjectStoreOptions {
  /** The address of the bucket: `https://s3.eu-central-1.amazonaws.com/bucket`. */
  readonly url: string;
  readonly accessKeyId?: string | undefined;
  readonly secretAccessKey?: string | undefined;
  readonly sessionToken?: string | undefined;
  readonly region?: string | undefined;
  /** Signs a request in place of the keys above, for example with credentials that change. */
  readonly sign?: ((request: Request) => Request | Promise<Request>) | undefined;
  readonly fetch?: ((request: Request) => Promise<Response>) | undefined;
  /** The timeout of a request, plus 10 s per MB. Failed writes are retried for twice this time. @default '30s' */
  readonly timeout?: Duration | undefined;
}

export interface StoredObject {
  readonly etag: string;
  readonly body: Buffer;
}

export type PutCondition = { readonly ifMatch: string } | { readonly ifNoneMatch: '*' };
/** `rejected`: the condition is not met. `again`: the store asks to repeat the request. */
export type PutOutcome = 'done' | 'rejected' | 'again';

/** Slower transfers are cut off. */
const BYTES_PER_MS_MIN = 100;

/** S3 and the stores that are compatible with it send this code with `404` when an object does not exist. */
const NO_SUCH_KEY = 'NoSuchKey';

const ASKS_TO_REPEAT: ReadonlySet<number> = new Set([408, 409, 429]);

interface Content {
  readonly headers?: Record<string, string>;
  readonly body?: Uint8Array;
}

interface StoreResponse {
  readonly status: number;
  /** The code of an error, or an empty text. */
  readonly code: string;
  readonly etag: string;
  readonly body: Buffer;
}

export class ObjectStore {
  readonly timeoutMs: number;
  readonly #options: ObjectStoreOptions;

  constructor(options: ObjectStoreOptions) {
    checkOptions(options, {
      url: 'string',
      accessKeyId: 'string',
      secretAccessKey: 'string',
      sessionToken: 'string',
      region: 'string',
      sign: 'function',
      fetch: 'function',
      timeout: true,
    });
    if (!/^https?:\/\//i.test(options.url) || !URL.canParse(options.url)) {
      const text = 'store.url: expected the address of a bucket, with https:// or http://';
      throw invalidArgument(text);
    }
    const hasKeys = options.accessKeyId !== undefined || options.secretAccessKey !== undefined;
    this.#options = {
      ...options,
      sign: options.sign ?? (hasKeys ? awsSigner(options) : undefined),
    };
    this.timeoutMs = parseDurationStrict(options.timeout ?? '30s', 'timeout');
  }

  async get(key: string): Promise<StoredObject | undefined> {
    const response = await this.#exchange('GET', key);
    if (response.code === NO_SUCH_KEY) return undefined;
    if (response.status !== 200) throw statusError('GET', response, 'rejected');
    return { etag: response.etag, body: response.body };
  }

  async put(key: string, body: Uint8Array, condition: PutCondition): Promise<PutOutcome> {
    const headers: Record<string, string> =
      'ifMatch' in condition
        ? { 'if-match': condition.ifMatch }
        : { 'if-none-match': condition.ifNoneMatch };
    const response = await this.#exchange('PUT', key, { headers, body });
    const { status, code } = response;
    if (status >= 200 && status < 300) return 'done';
    if (status === 412 || ('ifMatch' in condition && code === NO_SUCH_KEY)) return 'rejected';
    if (ASKS_TO_REPEAT.has(status)) return 'again';
    // Any other 404 comes from a gateway or a bucket that is not ready, and says nothing about the object.
    const isRejected = status >= 400 && status < 500 && status !== 404;
    throw statusError('PUT', response, isRejected ? 'rejected' : 'unknown');
  }

  async delete(key: string): Promise<void> {
    const response = await this.#exchange('DELETE', key);
    if (response.status >= 300 && response.status !== 404)
      throw statusError('DELETE', response, 'unknown');
  }

  async #exchange(method: string, key: string, content: Content = {}): Promise<StoreResponse> {
    const limit = new TransferLimit(this.timeoutMs);
    try {
      limit.begin(content.body?.length);
      const response = await this.#send(this.#request(method, key, content), limit.signal);
      limit.begin(Number(response.headers.get('content-length')));
      return await readResponse(response, limit.signal);
    } finally {
      limit.end();
    }
  }

  #request(method: string, key: string, { headers, body }: Content): Request {
    const { url } = this.#options;
    const segments = key.split('/');
    if (!segments.every(isPlainSegment)) {
      const text = `${JSON.stringify(key)} is not the name of an object: a segment is empty, "." or "..", or has a backslash or a control character`;
      throw invalidArgument(text);
    }
    const path = segments.map(encodeURIComponent).join('/');
    return new Request(`${url.replace(/\/$/, '')}/${path}`, {
      method,
      ...(headers ? { headers } : {}),
      ...(body ? { body: body as Uint8Array<ArrayBuffer> } : {}),
    });
  }

  async #send(request: Request, signal: AbortSignal): Promise<Response> {
    const { sign, fetch: ownFetch } = this.#options;
    const signed = sign ? await sign(request) : request;
    try {
      const headers = new Headers(signed.headers);
      // Compression in a gateway weakens or drops the ETag. This header is not signed, because a gateway may change it.
      headers.set('accept-encoding', 'identity');
      // A gateway may redirect to a page of its own, whose status would look like a confirmation.
      const init = { headers, signal, redirect: 'manual' } as const;
      const response = ownFetch ? ownFetch(new Request(signed, init)) : fetch(signed, init);
      return await abortable(response, signal);
    } catch (cause) {
      throw failed(`the object store did not answer (${cause})`, 'unknown', cause);
    }
  }
}

/**
 * Rejects `.` and `..`: a URL resolves them even when encoded, so the request would leave the bucket. Also rejects
 * empty segments and backslashes. Stores that keep objects in folders ignore empty segments and treat a backslash as a
 * slash. They confirm a write to `a/`, and discard its body.
 */
function isPlainSegment(segment: string): boolean {
  return !/^\.{0,2}$|[\\\p{Cc}]/u.test(segment);
}

async function readResponse(response: Response, signal: AbortSignal): Promise<StoreResponse> {
  const { status, headers } = response;
  try {
    const body = Buffer.from((await readBody(response, signal))!.buffer);
    const code = status < 300 ? '' : (/<Code>(\w+)<\/Code>/.exec(body.toString())?.[1] ?? '');
    return { status, code, etag: headers.get('etag') ?? '', body };
  } catch (cause) {
    throw failed('the answer of the object store was cut off', 'unknown', cause);
  }
}

/** Aborts a request or an answer that takes too long for its size. */
class TransferLimit {
  readonly #timeoutMs: number;
  readonly #controller = new AbortController();
  #cancel = (): void => {};

  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs;
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  begin(bytes = 0): void {
    this.end();
    const ms = this.#timeoutMs + bytes / BYTES_PER_MS_MIN;
    const late = new Error(`${bytes} bytes took longer than ${ms} ms (timeout)`);
    const abort = (): void => this.#controller.abort(late);
    this.#cancel = systemClock.wakeAt(systemClock.now() + ms, abort, true);
  }

  end(): void {
    this.#cancel();
  }
}

function statusError(
  method: string,
  { status, code }: StoreResponse,
  outcome: 'rejected' | 'unknown',
): HoldfastError {
  return failed(`the object store answered ${method} with ${status} ${code}`.trimEnd(), outcome);
}

function failed(message: string, outcome: 'rejected' | 'unknown', cause?: unknown): HoldfastError {
  return new HoldfastError('unavailable', message, { outcome, cause });
}

interface AwsCredentials
  extends Pick<ObjectStoreOptions, 'accessKeyId' | 'secretAccessKey' | 'sessionToken' | 'region'> {
  readonly clock?: Clock | undefined;
}

/** AWS Signature Version 4 in headers, for the service `s3`. */
export function awsSigner(credentials: AwsCredentials): (request: Request) => Promise<Request> {
  const { accessKeyId, secretAccessKey, sessionToken, region } = credentials;
  if (!accessKeyId || !secretAccessKey || !region) {
    const text = 'signed requests need accessKeyId, secretAccessKey and region';
    throw invalidArgument(text);
  }
  const clock = credentials.clock ?? systemClock;
  return async (request) => {
    const { AwsV4Signer } = await import('aws4fetch');
    const body = new Uint8Array(await request.clone().arrayBuffer());
    const headers = new Headers(request.headers);
    // Without this header, the signature would not cover the body.
    headers.set('x-amz-content-sha256', createHash('sha256').update(body).digest('hex'));
    const signer = new AwsV4Signer({
      accessKeyId,
      secretAccessKey,
      region,
      ...(sessionToken && { sessionToken }),
      service: 's3',
      method: request.method,
      url: request.url,
      headers,
      allHeaders: true,
      datetime: new Date(clock.wall()).toISOString().replace(/[-:]|\.\d{3}/g, ''),
    });
    return new Request(request, { headers: (await signer.sign()).headers });
  };
}
