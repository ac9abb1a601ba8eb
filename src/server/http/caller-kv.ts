/**
 * The store as the sender of one HTTP request may use it. Each call goes through the handler of its etcd method, so users,
 * tenants and limits apply as they do for any client. It has no streams.
 */
import { SerialQueue } from '../../base/collections/serial-queue.ts';
import type { Capabilities, Kv } from '../../kv/contract.ts';
import { HoldfastError } from '../../model/errors.ts';
import { decode, encode } from '../../wire/messages/codec.ts';
import {
  headerToModel,
  rangeResultToModel,
  rangeToWire,
  ttlToModel,
  ttlToWire,
  txnResultToModel,
  txnToWire,
} from '../../wire/messages/convert.ts';
import type { MessageType, Method } from '../../wire/messages/descriptor.ts';
import { KVService, LeaseService } from '../../wire/messages/methods.ts';
import type { Exchange } from './exchange.ts';
import type { Gateway } from './gateway.ts';

type RequestOf<M extends Method> = M['request'] extends MessageType<infer _T, infer I> ? I : never;
type ResponseOf<M extends Method> = M['response'] extends MessageType<infer T, never> ? T : never;

/** Of all answers for one request, which may keep them until it ends. */
const READ_BYTES_MAX = 8 * 2 ** 20;

export function callerKv(gateway: Gateway, exchange: Exchange, capabilities: Capabilities): Kv {
  const call = caller(gateway, exchange);
  return {
    capabilities,
    range: async (request) => rangeResultToModel(await call(KVService.Range, rangeToWire(request))),
    txn: async (request) => txnResultToModel(await call(KVService.Txn, txnToWire(request))),
    async grantLease({ ttlMs }) {
      const { header, ID, TTL } = await call(LeaseService.LeaseGrant, { TTL: ttlToWire(ttlMs) });
      return { header: headerToModel(header), id: ID, ttlMs: ttlToModel(TTL) };
    },
    revokeLease: async (ID) => headerToModel((await call(LeaseService.LeaseRevoke, { ID })).header),
    async leaseInfo(id) {
      const { header, TTL, grantedTTL } = await call(LeaseService.LeaseTimeToLive, { ID: id });
      if (TTL < 0) throw new HoldfastError('lease-not-found', 'the lease has ended');
      return {
        header: headerToModel(header),
        id,
        grantedTtlMs: ttlToModel(grantedTTL),
        remainingTtlMs: ttlToModel(TTL),
      };
    },
    watch: unsupported,
    keepAlive: unsupported,
    compact: unsupported,
    raiseEra: unsupported,
    status: unsupported,
    close: async () => {},
    [Symbol.asyncDispose]: async () => {},
  };
}

/** The limits of HTTP/1.1 connections rely on one call at a time. Encoding a message fills in its defaults. */
function caller(gateway: Gateway, exchange: Exchange) {
  const calls = new SerialQueue();
  let readBytes = 0;
  return <M extends Method>(method: M, request: RequestOf<M>): Promise<ResponseOf<M>> =>
    calls.next(async () => {
      const complete = decode(method.request, encode(method.request, request as never));
      const answer = encode(
        method.response,
        (await gateway.invoke(method, complete, exchange)) as never,
      );
      readBytes += answer.length;
      if (readBytes > READ_BYTES_MAX || !exchange.countRequestBytes(answer.length)) {
        throw new HoldfastError(
          'request-too-large',
          'there are too many keys to search: enter a longer prefix',
        );
      }
      return decode(method.response, answer) as ResponseOf<M>;
    });
}

function unsupported(): never {
  throw new HoldfastError(
    'unsupported',
    'a plain HTTP request cannot use this method of the store',
  );
}
