/** Tests which request headers the reverse proxy rejects or drops. */

import type { IncomingMessage } from 'node:http';
import { expect, it } from 'vitest';
import { forwardedRequest } from './headers.ts';

function requestWith(headers: object): IncomingMessage {
  const rawHeaders = Object.entries(headers).flat();
  return { method: 'GET', headers, rawHeaders } as IncomingMessage;
}

it('rejects a request with so many headers that Node.js may have dropped some', () => {
  const headers = Object.fromEntries(Array.from({ length: 1_000 }, (_, i) => [`h${i}`, '']));
  expect(() => forwardedRequest(requestWith(headers))).toThrow('too many headers (1000 or more)');
});

it('rejects a request without `Host` in HTTP/1.1, but not in HTTP/1.0', () => {
  const forward = (httpVersion: string, headers: object) => () =>
    forwardedRequest(Object.assign(requestWith(headers), { httpVersion }));
  expect(forward('1.1', {})).toThrow('`Host` header is missing');
  expect(forward('1.1', { host: 'shop.example' })).not.toThrow();
  expect(forward('1.0', {})).not.toThrow();
});

it('drops headers that override the method or the path, and any header with an underscore', () => {
  const headers = {
    'x-original-url': '/admin',
    'x-forwarded-prefix': '/admin',
    'x-script-name': '/admin',
    x_original_url: '/admin',
    'x.rewrite_url': '/admin',
    x_http_method_override: 'DELETE',
    script_name: '/orders/7',
    path_info: '/admin',
    'x-request-id': '7',
  };
  const forwarded = forwardedRequest(requestWith(headers));
  expect(forwarded.headers).toEqual({ 'x-request-id': '7' });
});

it('rejects a host that would replace the path when a service builds its URL', () => {
  const forward = (headers: object) => () => forwardedRequest(requestWith(headers));
  for (const host of ['a/orders/42?', 'a\\orders', 'a#', 'u@a', '']) {
    expect(forward({ host })).toThrow('`host` header is invalid');
    expect(forward({ 'x-forwarded-host': host })).toThrow('header is invalid');
  }
  expect(forward({ 'x-forwarded-proto': 'http://a/orders/42?' })).toThrow('header is invalid');
  for (const host of ['a.example', 'a_1:8080', '[::1]:80']) expect(forward({ host })).not.toThrow();
});
