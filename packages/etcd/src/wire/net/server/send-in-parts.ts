/**
 * Sends a large message in parts. Each part is only encoded once the peer has read most of the
 * earlier ones, so a slow reader ties up memory for a few parts instead of the whole encoded
 * message.
 */
import { type Bytes, endOf } from 'holdfast/internal';
import { framePrefix } from '../../grpc/message-reader.ts';
import { RESPONSE_HEADERS } from '../../grpc/request.ts';
import { type Part, splitMessage } from '../../messages/parts.ts';
import type { ServerCall } from './grpc-server-call.ts';

/** No further part is encoded while more than this waits for the peer. */
const BACKLOG_BYTES = 1_048_576;

/** Call `countAnswerBytes` first. */
export async function sendInParts(call: ServerCall, message: object): Promise<void> {
  const { queueKey, scheduler } = call.session;
  const cutting = splitMessage(call.method.response, message);
  const parts = await scheduler.run(cutting, queueKey, () => call.isOver, endOf(call));
  if (!parts) return;
  const length = parts.reduce((sum, part) => sum + part.length, 0);
  await sendPieces(call, encodeAll(parts, length), BACKLOG_BYTES);
}

/** Returns the last part instead of yielding it, so that the call can end while that part is unread. */
function* encodeAll(parts: Part[], length: number): Generator<Bytes, Bytes> {
  yield framePrefix(length);
  parts.reverse();
  // Removes each part, so that its memory is free when it has been sent.
  while (parts.length > 1) yield parts.pop()!.encode();
  return parts[0]!.encode();
}

/** Pieces of one or more messages. The last one may be the value that the iterator returns. */
export type Pieces = Iterator<Bytes, Bytes | undefined>;

/**
 * Sends pieces in turn with the long messages of other calls. Waits while more than `backlogBytes`
 * of them are unread. Stops when the call is over.
 */
export async function sendPieces(
  call: ServerCall,
  pieces: Pieces,
  backlogBytes: number,
): Promise<void> {
  const isOver = (): boolean => call.isOver;
  const end = endOf(call);
  const { queueKey, scheduler } = call.session;
  while (!(await scheduler.run(sending(call, pieces, backlogBytes), queueKey, isOver, end))) {
    if (call.isOver) return;
    if (call.session.isBacklogged) await new Promise<void>((resolve) => call.whenWritable(resolve));
    else await call.drained();
  }
}

/** Sends pieces until the backlog is full. Returns whether all are sent. */
function* sending(
  { stream, session }: ServerCall,
  pieces: Pieces,
  backlogBytes: number,
): Generator<void, boolean> {
  while (stream.queuedBytes < backlogBytes && !session.isBacklogged) {
    const { done, value } = pieces.next();
    if (value && !stream.sentHeaders) stream.sendHeaders(RESPONSE_HEADERS);
    if (value) stream.sendData(value);
    if (done) return true;
    yield;
  }
  return false;
}
