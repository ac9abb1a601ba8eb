/** The KV service. */

import { HoldfastError } from 'holdfast';
import type {
  DeleteOperation,
  KeyValue,
  PutOperation,
  RangeRequest,
  RangeResult,
} from '../../kv/model/transaction.ts';
import {
  deleteToModel,
  putToModel,
  rangeResultToWire,
  rangeToModel,
  txnResultToWire,
  txnToModel,
} from '../../wire/messages/convert.ts';
import type {
  RangeStreamResponseInit,
  RangeRequest as WireRange,
} from '../../wire/messages/gen/rpc.ts';
import { KVService } from '../../wire/messages/methods.ts';
import type { Backend } from '../backend.ts';
import type { Call } from '../call.ts';
import { type Handler, singleRequest, stream, unary } from './service.ts';

type RangeResponse = ReturnType<typeof rangeResultToWire>;

/** A message of a streamed range is sent once its pairs add up to this size. */
const STREAM_MESSAGE_BYTES = 1_048_576;
/** Estimated size of a pair without its key and value. */
const PAIR_BYTES = 512;

export function kvService(backend: Backend): Handler[] {
  const range = (request: WireRange, call: Call): RangeResponse | Promise<RangeResponse> => {
    const wanted = rangeToModel(request);
    const lookingUp = loadLeaseOwners(backend, wanted, call);
    return lookingUp ? lookingUp.then(() => read(wanted, call)) : read(wanted, call);
  };
  const read = (wanted: RangeRequest, call: Call): RangeResponse | Promise<RangeResponse> => {
    authorizeRange(backend, wanted, call);
    const result = backend.kvCalls.range(wanted, call);
    return result instanceof Promise ? result.then(rangeResponse) : rangeResponse(result);
  };
  const rangeResponse = (result: RangeResult): RangeResponse => {
    backend.recordHeader(result.header);
    return rangeResultToWire(result, backend.memberIdentity);
  };
  return [
    unary(KVService.Range, range),
    unary(KVService.Put, (request, call) => put(backend, putToModel(request), call)),
    unary(KVService.DeleteRange, (request, call) => remove(backend, deleteToModel(request), call)),
    unary(KVService.Txn, (request, call) =>
      backend.txn(txnToModel(request), call).then((result) => {
        backend.recordHeader(result.header);
        return txnResultToWire(result, backend.memberIdentity);
      }),
    ),
    unary(KVService.Compact, async (request, call) => {
      backend.requireOperator(call);
      const { revision, physical } = request;
      const header = await backend.kv.compact(revision, { physical });
      return { header: backend.header(header) };
    }),
    stream(KVService.RangeStream, (requests, call) => rangeStream(backend, requests, call)),
  ];
}

function loadLeaseOwners(
  backend: Backend,
  range: RangeRequest,
  call: Call,
): Promise<unknown> | undefined {
  if (backend.authorizer.isAccessControlOff) return undefined;
  return backend.leaseAccess.loadLeaseOwners(call, [{ right: 'read', range }]);
}

function authorizeRange(backend: Backend, range: RangeRequest, call: Call): void {
  const { authorizer } = backend;
  if (!authorizer.isAccessControlOff)
    authorizer.authorize(call.identity, [{ right: 'read', range }]);
}

// `put` and `remove` are hot paths, and `then` creates fewer promises than `await`.

function put(backend: Backend, operation: PutOperation, call: Call): Promise<object> {
  return backend.txn({ success: [operation] }, call).then(({ header, results: [result] }) => {
    if (result?.type !== 'put') throw wrongResult();
    return { header: backend.header(header), prevKv: result.prevKv };
  });
}

function remove(backend: Backend, operation: DeleteOperation, call: Call): Promise<object> {
  return backend.txn({ success: [operation] }, call).then(({ header, results: [result] }) => {
    if (result?.type !== 'delete') throw wrongResult();
    const { deleted, prevKvs } = result;
    return { header: backend.header(header), deleted, prevKvs };
  });
}

/** Only the last message has the header, `more` and `count`. */
async function* rangeStream(
  backend: Backend,
  requests: AsyncIterable<WireRange>,
  call: Call,
): AsyncGenerator<RangeStreamResponseInit> {
  const wanted = rangeToModel(await singleRequest(requests));
  await loadLeaseOwners(backend, wanted, call);
  authorizeRange(backend, wanted, call);
  const { header, kvs, more, count } = await backend.kvCalls.range(wanted, call);
  countWhileStreaming(backend, call, kvs);
  let [from, bytes] = [0, 0];
  for (let at = 0; at < kvs.length - 1; at++) {
    bytes += sizeOf(kvs[at]!);
    if (bytes < STREAM_MESSAGE_BYTES) continue;
    yield { rangeResponse: { kvs: kvs.slice(from, at + 1) } };
    authorizeRange(backend, wanted, call);
    [from, bytes] = [at + 1, 0];
  }
  yield { rangeResponse: { header: backend.header(header), kvs: kvs.slice(from), more, count } };
}

/**
 * Counts the result as memory of this call. Only if there is no room does it count as an unread response, which blocks
 * the client's other calls.
 */
function countWhileStreaming(backend: Backend, call: Call, kvs: readonly KeyValue[]): void {
  const bytes = backend.clientMemory.cappedAnswerBytes(
    kvs.reduce((sum, pair) => sum + sizeOf(pair), 0),
  );
  const hasRoom = call.countBytesUntilEnd(bytes);
  if (!hasRoom) call.countBytesUntilEnd(-bytes);
  call.countAnswerBytes(hasRoom ? 0 : bytes);
}

function sizeOf({ key, value }: KeyValue): number {
  return PAIR_BYTES + key.length + value.length;
}

function wrongResult(): HoldfastError {
  return new HoldfastError('internal', 'the store returned the result of another operation', {
    outcome: 'unknown',
  });
}
