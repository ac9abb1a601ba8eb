/**
 * The JSON-over-HTTP lock API, as specified in `docs/openapi.json`. All state lives in the backend.
 */

import { isUtf8 } from 'node:buffer';
import type { LockRequest } from '../../backend/contract.ts';
import { text } from '../../base/bytes.ts';
import { abortAfter } from '../../base/clock.ts';
import { readBody } from '../../base/read-body.ts';
import { parseObject } from '../../base/text.ts';
import type { LockClient } from '../../client/client.ts';
import type { ClientContext } from '../../client/context.ts';
import { withLimits } from '../../client/limits.ts';
import { requesterName } from '../../client/report/describe-queue.ts';
import { RESPONSE_MS_MAX } from '../../client/session/requests.ts';
import { TTL_MS_DEFAULT } from '../../client/session/sessions.ts';
import { errorMessage, HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkName, checkText } from '../../model/names.ts';
import { checkOptions, type OptionNames } from '../../model/options.ts';
import { checkAccess, checkMount, MOUNT_OPTIONS, type MountOptions } from '../mount.ts';
import { acquire } from './acquire.ts';
import type { AcquireRequest } from './copy.ts';
import { release, renew } from './grants.ts';
import { toProblem } from './problems.ts';
import { formatHandle, type Handle, hash, parseHandle, readRecord } from './records.ts';

/** @beta */
export interface LockApiOptions extends MountOptions {
  /** How many acquire requests can be waiting at once. Defaults to 1,000. */
  readonly waitsMax?: number | undefined;
}

interface AcquireBody {
  readonly name: string;
  readonly holder: string;
  readonly ttlMs: number;
  readonly waitMs: number;
}

const BODY_BYTES_MAX = 8_192;
const BODY_MS_MAX = 10_000;
const ACQUIRE_FIELDS: OptionNames<AcquireBody> = {
  name: 'string',
  holder: 'string',
  ttlMs: 'number',
  waitMs: 'number',
};

/**
 * Creates a handler that lets other programs use locks over HTTP. It serves `/v1/locks` under
 * `options.path`, with the namespace and permissions of the `locks` client.
 * @beta
 */
export function lockApiHandler(
  locks: LockClient,
  options: LockApiOptions,
): (request: Request) => Promise<Response> {
  if (!locks?.context)
    throw invalidArgument('`lockApiHandler` expects a client from `await connect(…)`.');
  checkMount('lockApiHandler', options);
  checkOptions(options, { ...MOUNT_OPTIONS, waitsMax: 'number' });
  const api = new LockApi(locks.context, options);
  return async (request) => {
    try {
      if (request.headers.has('origin'))
        throw new HoldfastError(
          'permission-denied',
          "Web pages can't use the lock API. Send the request without an Origin header.",
        );
      await checkAccess(request, options);
      return Response.json(await api.respond(request), {
        headers: { 'cache-control': 'no-store' },
      });
    } catch (error) {
      const problem = toProblem(error);
      // Using `request` here also keeps it from being garbage collected, which would stop its
      // signal from aborting.
      if (problem.status === 500 && !request.signal.aborted)
        locks.context.log('error', `A lock API request failed: ${errorMessage(error)}`, {
          error,
        });
      return problem;
    }
  };
}

class LockApi {
  readonly #context: ClientContext;
  readonly #path: string;
  #waitsLeft: number;

  constructor(context: ClientContext, { path, waitsMax = 1_000 }: LockApiOptions) {
    this.#context = context;
    this.#path = `${path.replace(/\/$/, '')}/v1/locks`;
    this.#waitsLeft = waitsMax;
  }

  async respond(request: Request): Promise<object> {
    const { pathname, searchParams } = new URL(request.url);
    const { method, signal } = request;
    const path = this.#path;
    switch (`${method} ${pathname}`) {
      case `POST ${path}/acquire`:
        return await this.#acquire(await readAcquire(this.#context, request));
      case `POST ${path}/renew`:
        return await this.#renew(await readHandle(this.#context, request), signal);
      case `POST ${path}/release`:
        return await this.#release(await readHandle(this.#context, request));
      case `GET ${path}`:
        return await this.#inspect(searchParams.get('name') ?? '', signal);
      default:
        throw new HoldfastError(
          'not-found',
          `Unknown endpoint. Use GET ${path}?name=NAME, or POST to ${path}/acquire, ${path}/renew, or ${path}/release.`,
        );
    }
  }

  async #acquire(request: AcquireRequest): Promise<object> {
    const { name, secret, waitMs, signal } = request;
    const waits = waitMs > 0 ? 1 : 0;
    if (waits > this.#waitsLeft)
      throw new HoldfastError(
        'resource-exhausted',
        'Too many callers are waiting for locks. Try again later.',
      );
    this.#waitsLeft -= waits;
    const record = await acquire(this.#context, request).finally(() => {
      this.#waitsLeft += waits;
    });
    const { token, holder, sessionId, backendId } = record;
    const handle = { name, secret, token };
    const lock = this.#context.namespace + name;
    return {
      handle: formatHandle(handle),
      validForMs: await this.#inTime(
        (limit) => renew(this.#context, { ...handle, record }, limit),
        signal,
      ),
      grant: { lock, token, holder, generation: 0, sessionId, backendId },
    };
  }

  #renew(handle: Handle, signal: AbortSignal): Promise<object> {
    return this.#inTime(async (limit) => {
      const record = await readRecord(this.#context, handle, limit);
      return { validForMs: await renew(this.#context, { ...handle, record }, limit) };
    }, signal);
  }

  /** Releases the lock, even if the caller disconnects in the meantime. */
  async #release(handle: Handle): Promise<object> {
    await this.#inTime((limit) => release(this.#context, handle, limit));
    return {};
  }

  async #inspect(name: string, signal: AbortSignal): Promise<object> {
    const { namespace, reader } = this.#context;
    const lock = namespace + checkName(name, namespace);
    const { holders, waiters } = await this.#inTime((limit) => reader.queue(lock, limit), signal);
    return { lock, holders: holders.map(showLockRequest), waiters: waiters.map(showLockRequest) };
  }

  #inTime<T>(callback: (limit: AbortSignal) => Promise<T>, signal?: AbortSignal): Promise<T> {
    return withLimits(this.#context, { waitTimeout: RESPONSE_MS_MAX, signal }, callback);
  }
}

function showLockRequest(lockRequest: LockRequest): object {
  const { token, sinceMs, heldSinceMs = sinceMs, ttlLeftMs } = lockRequest;
  return { holder: requesterName(lockRequest), token, sinceMs: heldSinceMs, ttlLeftMs };
}

async function readAcquire(context: ClientContext, request: Request): Promise<AcquireRequest> {
  const body = await readFields<AcquireBody>(context, request, ACQUIRE_FIELDS);
  const { name = '', holder = 'an HTTP caller', ttlMs = TTL_MS_DEFAULT, waitMs = 0 } = body;
  checkName(name, context.namespace);
  checkRange('The length of holder', [...checkText(holder, 'holder')].length, [1, 200]);
  checkRange('ttlMs', ttlMs, [1_000, 3_600_000]);
  checkRange('waitMs', waitMs, [0, 300_000]);
  const key = request.headers.get('idempotency-key') ?? '';
  if (key.length < 32)
    throw invalidArgument(
      'The Idempotency-Key header must be a new random value with at least 32 characters, such as a UUID.',
    );
  return { name, holder, ttlMs, waitMs, secret: hash(`${name}\0${key}`), signal: request.signal };
}

async function readHandle(context: ClientContext, request: Request): Promise<Handle> {
  const { handle = '' } = await readFields<{ handle: string }>(context, request, {
    handle: 'string',
  });
  return parseHandle(handle, context.namespace);
}

async function readFields<T extends object>(
  { clock }: ClientContext,
  request: Request,
  fields: OptionNames<T>,
): Promise<Partial<T>> {
  // This prevents CSRF, because a form on another site can't send this content type.
  if (!/^application\/json *(;|$)/i.test(request.headers.get('content-type') ?? ''))
    throw invalidArgument('The request needs the header Content-Type: application/json.');
  const limit = abortAfter(clock, BODY_MS_MAX, undefined, request.signal);
  const bytes = await readBody(request, limit.signal, BODY_BYTES_MAX)
    .catch(() => Promise.reject(new HoldfastError('cancelled', "The request body didn't arrive.")))
    .finally(limit.unlink);
  if (!bytes)
    throw new HoldfastError(
      'request-too-large',
      `The request body can have at most ${BODY_BYTES_MAX} bytes.`,
    );
  const body = isUtf8(bytes) && parseObject(text(bytes));
  if (!body || Object.values(body).some((value) => typeof value === 'object'))
    throw invalidArgument(
      'The request body must be a JSON object in UTF-8 whose values are strings or numbers.',
    );
  checkOptions(body as T, fields);
  return body as T;
}

function checkRange(what: string, value: number, [least, most]: [number, number]): void {
  if (Number.isInteger(value) && value >= least && value <= most) return;
  throw invalidArgument(
    `${what} must be a whole number from ${least} to ${most}, but got ${value}.`,
  );
}
