/**
 * Opens an HTTP/2 client connection over a socket.
 *
 *   const session = await connect({ host, port });           // the peer has sent its SETTINGS
 *   const call = session.request(headers, handler, { end: false });
 *   call.sendData(bytes, true); call.cancel();
 *   await session.close();
 *
 * A session is a single connection and doesn't reconnect. Calls that exceed the peer's stream limit
 * wait in a queue. Every call finishes in one of three ways: with the `end` flag on `onHeaders` or
 * `onData`, with `onTrailers`, or with `onFailed`. No events follow `cancel`.
 *
 * An error's `outcome` is `rejected` if the peer definitely didn't process the call, because it was
 * turned down, came after the peer's last stream, or was never sent. Otherwise, the outcome is
 * `unknown`.
 */

import { connect as connectTcp, type Socket } from 'node:net';
import { connect as connectTls, type TLSSocket } from 'node:tls';
import { HoldfastError } from 'holdfast';
import { systemClock } from 'holdfast/backend';
import { CLIENT_CERTIFICATE_ADVICE, inBackground } from 'holdfast/internal';
import { type ClientOptions, ClientSession } from './client-session.ts';

export { ClientSession };

const DEFAULTS = {
  connectTimeoutMs: 10_000,
  keepaliveMs: 10_000,
  keepaliveTimeoutMs: 5_000,
  maxQueued: 100_000,
  onHandlerError: (): void => {},
} as const;

/**
 * Resolves when requests can be sent. Rejects with `unavailable`, or with the reason of the signal.
 */
export async function connect(options: ClientOptions): Promise<ClientSession> {
  const settings = { ...DEFAULTS, ...options };
  const given = options.clock ?? systemClock;
  const clock = options.background ? inBackground(given) : given;
  const socket = open(options);
  if (options.background) socket.unref();
  const session = new ClientSession(socket, { ...settings, clock });
  const giveUp = (error: unknown): void => session.destroy(asError(error));
  const atMs = clock.now() + settings.connectTimeoutMs;
  const cancelTimeout = clock.wakeAt(atMs, () => giveUp('The connection timed out.'));
  const onAbort = (): void => giveUp(options.signal?.reason);
  options.signal?.addEventListener('abort', onAbort, { once: true });
  if (options.signal?.aborted) onAbort();
  if (options.tls) socket.once('secureConnect', () => checkProtocol(socket, giveUp));
  try {
    await session.ready;
  } catch (error) {
    const { code = '' } = (session.lostBecause?.cause ?? {}) as NodeJS.ErrnoException;
    const isCut = (socket as TLSSocket).authorized && ['ECONNRESET', 'EPIPE'].includes(code);
    if (session.lostBecause && !isCut) throw error;
    // A server that expects TLS, or another client certificate, may give no reason.
    const advice = options.tls
      ? CLIENT_CERTIFICATE_ADVICE
      : 'check whether it requires TLS (`etcds://`)';
    throw new HoldfastError(
      'unavailable',
      `The server closed the connection immediately: ${advice}`,
    );
  } finally {
    cancelTimeout();
    options.signal?.removeEventListener('abort', onAbort);
  }
  return session;
}

function open(options: ClientOptions): Socket {
  const { host = '127.0.0.1', port = 2379, path, tls } = options;
  const place = path === undefined ? { host, port } : { path };
  if (!tls) return connectTcp({ ...place, noDelay: true });
  const servername = /[a-z]/i.test(host) && !host.includes(':') ? { servername: host } : {};
  const socket = connectTls({ ...place, ...servername, ...tls, ALPNProtocols: ['h2'] });
  socket.setNoDelay(true);
  return socket;
}

/** A peer that did not choose h2 by ALPN would not understand our preface. */
function checkProtocol(socket: Socket, giveUp: (error: unknown) => void): void {
  const { alpnProtocol } = socket as Socket & { alpnProtocol?: string | false };
  if (alpnProtocol !== 'h2') giveUp("The server doesn't support HTTP/2 over TLS (ALPN h2).");
}

function asError(reason: unknown): HoldfastError {
  if (HoldfastError.is(reason)) return reason;
  if (typeof reason === 'string') return new HoldfastError('unavailable', reason);
  return new HoldfastError('cancelled', 'The caller aborted the call.', { cause: reason });
}
