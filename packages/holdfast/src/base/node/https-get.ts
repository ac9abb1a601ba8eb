/**
 * Sends a GET request with a custom CA or client certificate, which `fetch` doesn't support. It
 * doesn't follow redirects.
 */
import { once } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { get } from 'node:https';
import { Readable } from 'node:stream';
import type { ConnectionOptions } from 'node:tls';
import { CLIENT_CERTIFICATE_ADVICE, tlsAdvice } from './client-tls.ts';

export async function httpsGet(
  url: string,
  tls: ConnectionOptions,
  signal: AbortSignal,
): Promise<Response> {
  const request = get(url, { ...tls, signal, agent: false });
  // Once the response starts, errors are reported through its body.
  request.on('error', () => {});
  const [response] = (await once(request, 'response').catch((cause: NodeJS.ErrnoException) => {
    const advice = cause.code === 'ECONNRESET' ? CLIENT_CERTIFICATE_ADVICE : tlsAdvice(cause);
    throw advice ? new Error(`${cause.message.trim()}: ${advice}`, { cause }) : cause;
  })) as [IncomingMessage];
  const headers = response.headers as Record<string, string>;
  return new Response(Readable.toWeb(response) as ReadableStream, {
    status: response.statusCode!,
    headers,
  });
}
