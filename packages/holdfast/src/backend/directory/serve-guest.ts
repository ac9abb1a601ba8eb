/** The owner's side of a guest connection. */
import type { Socket } from 'node:net';
import { onAbort } from '../../base/abort.ts';
import { HoldfastError } from '../../model/errors.ts';
import { type Membership, type Request, receive, send } from './protocol.ts';

interface Stream {
  readonly items: AsyncIterator<unknown>;
  readonly controller: AbortController;
}

/**
 * Serves one guest. The connection closes as soon as ownership is lost, so the guest retries with
 * the next owner instead of seeing this owner's errors.
 */
export function serveGuest(socket: Socket, owner: Membership): void {
  if (owner.lost.aborted) return void socket.destroy();
  const streams = new Map<number, Stream>();
  const forget = onAbort(owner.lost, () => socket.destroy());

  function next({ id, method, topic }: Request & { type: 'next' }): Promise<unknown> {
    if (!streams.has(id)) {
      const controller = new AbortController();
      const items = owner.follow(method, topic, controller.signal)[Symbol.asyncIterator]();
      streams.set(id, { items, controller });
    }
    return streams.get(id)!.items.next();
  }

  function cancel(id: number): void {
    const stream = streams.get(id);
    streams.delete(id);
    stream?.controller.abort();
    stream?.items.return?.().catch(() => {});
  }

  receive<Request>(socket.unref(), (request) => {
    if (request.type === 'cancel') cancel(request.id);
    else if (request.type === 'next') void respond(socket, request.id, next(request));
    else void respond(socket, request.id, owner.call(request.method, request.argument));
  });
  socket.once('close', () => {
    forget();
    for (const id of streams.keys()) cancel(id);
  });
}

async function respond(socket: Socket, id: number, promise: Promise<unknown>): Promise<void> {
  try {
    send(socket, { id, value: await promise });
  } catch (error) {
    const { code, message, outcome } = HoldfastError.from(error);
    send(socket, { id, error: { code, message, outcome } });
  }
}
