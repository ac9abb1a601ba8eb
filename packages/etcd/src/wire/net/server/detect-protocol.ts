/**
 * Detects HTTP/2 by peeking at a connection's first bytes (the client preface) without consuming
 * them.
 */
import type { Socket } from 'node:net';
import { PREFACE } from '../../http2/frame.ts';

export type Protocol = 'h2' | 'other';

/** The protocol of a connection that begins with `bytes`; undefined if that needs more bytes. */
export function protocolOf(bytes: Uint8Array): Protocol | undefined {
  const length = Math.min(bytes.length, PREFACE.length);
  for (let i = 0; i < length; i++) if (bytes[i] !== PREFACE[i]) return 'other';
  return bytes.length >= PREFACE.length ? 'h2' : undefined;
}

/**
 * Calls `decide` once, with the socket paused and all bytes put back. Does not call it if the peer
 * sends too few bytes; the caller needs a timeout.
 */
export function detectProtocol(socket: Socket, decide: (protocol: Protocol) => void): void {
  let seen: Buffer = Buffer.alloc(0);
  const onData = (chunk: Buffer): void => {
    seen = seen.length === 0 ? chunk : Buffer.concat([seen, chunk]);
    const protocol = protocolOf(seen);
    if (!protocol) return;
    socket.off('data', onData).off('end', onEnd);
    socket.pause();
    socket.unshift(seen);
    decide(protocol);
  };
  // The peer has ended its side before its protocol was known.
  const onEnd = (): void => void socket.end();
  socket.on('data', onData).once('end', onEnd);
}
