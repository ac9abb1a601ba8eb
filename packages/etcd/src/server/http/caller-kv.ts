/**
 * A view of the store for the user who sent an HTTP request. Each call goes through the matching
 * etcd method's handler, so the same permissions, tenant isolation, and limits apply as for any
 * other client.
 */

import { HoldfastError } from 'holdfast';
import { SerialQueue } from 'holdfast/internal';
import type { Capabilities, Kv } from '../../kv/contract.ts';
import type { TxnRequest } from '../../kv/model/transaction.ts';
import type { Watch, WatchBatch, WatchRequest } from '../../kv/model/watch/watch.ts';
import { decode, encode } from '../../wire/messages/codec.ts';
import {
  eventToModel,
  headerToModel,
  rangeResultToModel,
  rangeToWire,
  ttlToModel,
  ttlToWire,
  txnResultToModel,
  txnToWire,
  watchToWire,
} from '../../wire/messages/convert.ts';
import type { MessageType, Method } from '../../wire/messages/descriptor.ts';
import {
  ExtensionsService,
  KVService,
  LeaseService,
  WatchService,
} from '../../wire/messages/methods.ts';
import type { Caller } from './gateway.ts';

type RequestOf<M extends Method> = M['request'] extends MessageType<infer _T, infer I> ? I : never;
type ResponseOf<M extends Method> = M['response'] extends MessageType<infer T, never> ? T : never;

/** Of all answers for one request, which may keep them until it ends. */
const READ_BYTES_MAX = 8 * 2 ** 20;

export function callerKv(caller: Caller, capabilities: Capabilities): Kv {
  const call = unaryCalls(caller);
  return {
    capabilities,
    range: async (request) => rangeResultToModel(await call(KVService.Range, rangeToWire(request))),
    txn: async (request) =>
      txnResultToModel(await call(KVService.Txn, txnToWire(request), isListing(request))),
    async grantLease({ ttlMs }) {
      const { header, ID, TTL } = await call(LeaseService.LeaseGrant, { TTL: ttlToWire(ttlMs) });
      return { header: headerToModel(header), id: ID, ttlMs: ttlToModel(TTL) };
    },
    revokeLease: async (ID) => headerToModel((await call(LeaseService.LeaseRevoke, { ID })).header),
    async leaseInfo(id) {
      const { header, TTL, grantedTTL } = await call(LeaseService.LeaseTimeToLive, { ID: id });
      if (TTL < 0) throw new HoldfastError('lease-not-found', 'The lease expired or was revoked.');
      return {
        header: headerToModel(header),
        id,
        grantedTtlMs: ttlToModel(grantedTTL),
        remainingTtlMs: ttlToModel(TTL),
      };
    },
    async keepAlive(id) {
      for await (const { header, TTL } of stream(caller, LeaseService.LeaseKeepAlive, {
        request: { ID: id },
      })) {
        if (TTL > 0) return { header: headerToModel(header), id, ttlMs: ttlToModel(TTL) };
      }
      throw new HoldfastError('lease-not-found', 'The lease expired or was revoked.');
    },
    watch: (request) => watch(caller, request),
    backendId: async () => (await call(ExtensionsService.Identify, {})).name,
    compact: unsupported,
    raiseEpoch: unsupported,
    status: unsupported,
    close: async () => {},
    [Symbol.asyncDispose]: async () => {},
  };
}

/** The store searches a long range in pages of keys, and drops each before it reads the next. */
function isListing({ success = [] }: TxnRequest): boolean {
  return success.length === 1 && success[0]!.type === 'range' && success[0]!.keysOnly === true;
}

/** The limits of HTTP/1.1 connections rely on one call at a time. */
function unaryCalls(caller: Caller) {
  const calls = new SerialQueue();
  let [readBytes, listedBytes] = [0, 0];
  return <M extends Method>(
    method: M,
    request: RequestOf<M>,
    isPage = false,
  ): Promise<ResponseOf<M>> =>
    calls.next(async () => {
      const answer = encode(
        method.response,
        (await caller.invoke(method, withDefaults(method.request, request))) as never,
      );
      const addedBytes = answer.length - (isPage ? listedBytes : 0);
      if (isPage) listedBytes = answer.length;
      readBytes += addedBytes;
      if (readBytes > READ_BYTES_MAX || !caller.countBytes(addedBytes)) {
        throw new HoldfastError(
          'request-too-large',
          'There are too many keys to search. Enter a longer prefix.',
        );
      }
      return decode(method.response, answer) as ResponseOf<M>;
    });
}

async function* stream<M extends Method>(
  caller: Caller,
  method: M,
  { request, signal }: { readonly request: RequestOf<M>; readonly signal?: AbortSignal },
): AsyncGenerator<ResponseOf<M>> {
  for await (const response of caller.stream(method, withDefaults(method.request, request), signal))
    yield withDefaults(method.response, response) as ResponseOf<M>;
}

function watch(caller: Caller, range: WatchRequest): Watch {
  const stop = new AbortController();
  async function* read(): AsyncGenerator<WatchBatch> {
    const request = { createRequest: watchToWire(range) };
    for await (const response of stream(caller, WatchService.Watch, {
      request,
      signal: stop.signal,
    })) {
      // The store then reads again. That read reports a missing permission.
      if (response.canceled) throw new HoldfastError('unavailable', response.cancelReason);
      yield { header: headerToModel(response.header), events: response.events.map(eventToModel) };
    }
  }
  const batches = read();
  const close = async (): Promise<void> => {
    stop.abort();
    await batches.return(undefined);
  };
  return {
    created: batches.next().then(({ value }) => value.header),
    requestProgress: unsupported,
    close,
    [Symbol.asyncDispose]: close,
    [Symbol.asyncIterator]: () => batches,
  };
}

function withDefaults(type: Method['request'], message: unknown): unknown {
  return decode(type, encode(type, message as never));
}

function unsupported(): never {
  throw new HoldfastError(
    'unsupported',
    "This store method isn't available to plain HTTP requests.",
  );
}
