/**
 * A minimal `fetch`-based client for S3-compatible stores. It signs requests with AWS Signature
 * Version 4 if you provide credentials, or with your own signing function.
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
  /** The bucket's URL, such as `https://s3.eu-central-1.amazonaws.com/bucket`. */
  readonly url: string;
  readonly accessKeyId?: string | undefined;
  readonly secretAccessKey?: string | undefined;
  readonly sessionToken?: string | undefined;
  readonly region?: string | undefined;
  /**
   * Signs each request instead of using `accessKeyId` and `secretAccessKey`, for example with
   * rotating credentials.
   */
  readonly sign?: ((request: Request) => Request | Promise<Request>) | undefined;
  readonly fetch?: ((request: Request) => Promise<Response>) | undefined;
  /**
   * The timeout for each request, which is extended by 10 seconds per MB. Failed writes are retried
   * for up to twice this long.
   * @default '30s'
   */
  readonly timeout?: Duration | undefined;
}

export interface StoredObject {
  readonly etag: string;
  readonly body: Buffer;
}

export type PutCondition = { readonly ifMatch: string } | { readonly ifNoneMatch: '*' };
/**
 * `rejected` means that the condition wasn't met, and `again` means that the store asked for a
 * retry.
 */
export type PutOutcome = 'done' | 'rejected' | 'again';

/** The slowest transfer rate that we allow before a request times out. */
const BYTES_PER_MS_MIN = 100;

/** S3-compatible stores send this code with a `404` when an object doesn't exist. */
const NO_SUCH_KEY = 'NoSuchKey';

const ASKS_TO_REPEAT: ReadonlySet<number> = new Set([408, 409, 429]);

interface Content {
  readonly headers?: Record<string, string>;
  readonly body?: Uint8Array;
}

interface StoreResponse {
  readonly status: number;
  /** The error code, or an empty string. */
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
      const text = "`store.url` must be the bucket's URL, starting with https:// or http://.";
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
      const text = `${JSON.stringify(key)} isn't a valid object name. Its segments can't be empty, ".", or "..", and can't contain backslashes or control characters.`;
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
      // A gateway could redirect to its own page, whose status would look like success.
      const init = { headers, signal, redirect: 'manual' } as const;
      const response = ownFetch ? ownFetch(new Request(signed, init)) : fetch(signed, init);
      return await abortable(response, signal);
    } catch (cause) {
      throw failed(`The object store didn't respond: ${cause}`, 'unknown', cause);
    }
  }
}

/**
 * Rejects `.` and `..`, because URLs resolve them even when they're encoded, so the request could
 * escape the bucket. Also rejects empty segments and backslashes, because stores backed by a file
 * system ignore empty segments and treat a backslash as a slash. For example, they confirm a write
 * to `a/` but discard its body.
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
    throw failed("The object store's response was cut off.", 'unknown', cause);
  }
}

/** Aborts a request or response that takes too long for its size. */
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
    const late = new Error(
      `Transferring ${bytes} bytes took longer than ${ms} ms (see the \`timeout\` option).`,
    );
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
  const result = `${status} ${code}`.trimEnd();
  return failed(`The object store responded to ${method} with ${result}.`, outcome);
}

function failed(message: string, outcome: 'rejected' | 'unknown', cause?: unknown): HoldfastError {
  return new HoldfastError('unavailable', message, { outcome, cause });
}

interface AwsCredentials
  extends Pick<ObjectStoreOptions, 'accessKeyId' | 'secretAccessKey' | 'sessionToken' | 'region'> {
  readonly clock?: Clock | undefined;
}

/** Signs `s3` requests using AWS Signature Version 4 headers. */
export function awsSigner(credentials: AwsCredentials): (request: Request) => Promise<Request> {
  const { accessKeyId, secretAccessKey, sessionToken, region } = credentials;
  if (!accessKeyId || !secretAccessKey || !region) {
    const text = 'Signing requests requires `accessKeyId`, `secretAccessKey`, and `region`.';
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
