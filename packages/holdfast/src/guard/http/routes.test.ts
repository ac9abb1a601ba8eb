/** Tests how the proxy maps a request's method and path to a resource. */
import type { IncomingMessage } from 'node:http';
import { describe, expect, it } from 'vitest';
import { type HttpRoute, RouteTable } from './routes.ts';

const AMBIGUOUS = /is ambiguous/;

describe('the routes of a proxy', () => {
  const table = new RouteTable(
    [
      { methods: ['POST'], path: /^\/login$/, resource: false },
      { methods: ['GET'], path: /^\/export$/, resource: 'export' },
      { path: /^\/orders\/([^/]+)/, methods: ['PUT'], resource: (match) => `orders/${match[1]}` },
    ],
    'r',
  );
  const place = (method: string, url: string): string | undefined =>
    table.find({ method, url, headers: {} } as IncomingMessage)?.resource;

  it('match HTTP methods case-insensitively', () => {
    const routes = [{ methods: ['get'], resource: 'a' }];
    const request = { method: 'GET', url: '/', headers: {} } as IncomingMessage;
    expect(new RouteTable(routes, 'r').find(request)?.resource).toBe('a');
  });

  it('match a trailing slash if their pattern requires one', () => {
    const below = new RouteTable([{ path: /^\/orders\//, resource: 'orders' }], 'other');
    const find = (method: string, url: string, headers = {}): string | undefined =>
      below.find({ method, url, headers } as IncomingMessage)?.resource;
    expect(find('POST', '/orders/')).toBe('orders');
    expect(find('GET', '/orders/?page=2')).toBe('orders');
    expect(find('POST', '/orders')).toBe('other');
    expect(() => find('POST', '/orders%2F')).toThrow(AMBIGUOUS);
    expect(() => find('COPY', '/a', { destination: '/orders/' })).toThrow(/Destination/);
  });

  it('reject a path that would match a different route without its trailing slash', () => {
    const routes = new RouteTable([
      { path: /^\/orders\/\d+\//, resource: 'items' },
      { path: /^\/orders\/\d+$/, resource: 'order' },
    ]);
    const find = (url: string): string | undefined =>
      routes.find({ method: 'PUT', url, headers: {} } as IncomingMessage)?.resource;
    expect([find('/orders/42'), find('/orders/42/1')]).toEqual(['order', 'items']);
    expect(() => find('/orders/42/')).toThrow(AMBIGUOUS);
  });

  it('never derive a resource name from an empty path segment', () => {
    const request = (url: string) => ({ method: 'GET', url, headers: {} }) as IncomingMessage;
    const byName = (path: RegExp) =>
      new RouteTable([{ path, resource: (match) => `r/${match[1]}` }]);
    expect(byName(/^\/(.+)$/).find(request('/'))).toBeUndefined();
    expect(byName(/^\/orders\/(.*)$/).find(request('/orders/'))).toBeUndefined();
  });

  it('are rejected if they can never match', () => {
    const never = [
      { methods: [] },
      { methods: ['*'] },
      { methods: ['PTU'] },
      { path: /^\/seats\/$/ },
    ];
    for (const route of never) {
      const refused = expect.objectContaining({ code: 'invalid-argument' });
      expect(() => new RouteTable([{ ...route, resource: 'a' }]), `${route.path}`).toThrow(refused);
    }
    for (const path of [/^\/$/, /^\/seats\/?$/]) {
      const request = { method: 'PUT', url: '/', headers: {} } as IncomingMessage;
      expect(new RouteTable([{ path, resource: 'a' }], 'r').find(request)?.resource).toBe(
        path.test('/') ? 'a' : 'r',
      );
    }
  });

  it("match on method and path, and guard unsafe requests that don't match any route", () => {
    expect(place('POST', '/login')).toBeUndefined();
    expect(place('GET', '/export')).toBe('export');
    expect(place('HEAD', '/export')).toBe('export');
    expect(place('PUT', '/orders/42?x=1')).toBe('orders/42');
    expect(place('PUT', '/elsewhere')).toBe('r');
    expect(place('GET', '/elsewhere')).toBeUndefined();
    expect(place('PURGE', '/login')).toBe('r');
  });

  it('reject a write that matches no route if other routes derive their resource from the path', () => {
    const orders = { path: /^\/orders\/(\d+)$/, resource: (match: RegExpExecArray) => match[1]! };
    const find = (method: string, url: string, routes: HttpRoute[], resource?: string) =>
      new RouteTable(routes, resource).find({ method, url, headers: {} } as IncomingMessage)
        ?.resource;
    const alias = '/index.php/orders/42';
    expect(() => find('PUT', alias, [orders])).toThrow(
      `No route matches this method and the path "${alias}"`,
    );
    expect(find('PUT', '/orders/42', [orders])).toBe('42');
    expect(find('GET', alias, [orders])).toBeUndefined();
    expect(find('PUT', alias, [orders], 'r')).toBe('r');
    expect(find('PUT', alias, [{ path: /^\/login$/, resource: false }])).toBe('http');
  });

  it("allow an ambiguous path if the path doesn't affect which resource is chosen", () => {
    const find = (method: string, url: string, routes: HttpRoute[]): string | undefined =>
      new RouteTable(routes, 'r').find({ method, url, headers: {} } as IncomingMessage)?.resource;
    const login: HttpRoute = { methods: ['POST'], path: /^\/login$/, resource: false };
    const unclear = '/a;b/../login';
    expect(find('GET', unclear, [login])).toBeUndefined();
    expect(find('PUT', unclear, [login])).toBe('r');
    expect(find('POST', unclear, [{ resource: 'all' }, login])).toBe('all');
    expect(() => find('POST', unclear, [login])).toThrow(AMBIGUOUS);
    expect(() => find('PUT', unclear, [{ resource: ({ input }) => input }])).toThrow(AMBIGUOUS);
  });

  it('match a scoped npm package, whose slash is percent-encoded', () => {
    const resource = ([, name]: RegExpExecArray): string => name!;
    const find = (path: RegExp): string | undefined => {
      const request: unknown = { method: 'PUT', url: '/@scope%2fname', headers: {} };
      return new RouteTable([{ path, resource }], 'r').find(request as IncomingMessage)?.resource;
    };
    expect(find(/^\/((@[^/]+\/)?[^/]+)/)).toBe('@scope/name');
    expect(() => find(/^\/([^/]+)/)).toThrow(AMBIGUOUS);
  });

  it('reject a request whose path and Destination header map to different resources', () => {
    const find = (routes: RouteTable, url: string, destination: string): string | undefined => {
      const request: unknown = { method: 'COPY', url, headers: { destination } };
      return routes.find(request as IncomingMessage)?.resource;
    };
    const copy = (url: string, destination: string) => find(table, url, destination);
    expect(copy('/a', 'http://host/b')).toBe('r');
    expect(() => copy('/a', '/orders/42')).toThrow(
      'to "r", but its Destination header maps to "orders/42"',
    );
    const open = new RouteTable([{ path: /^\/tmp/, resource: false }], 'r');
    expect(() => find(open, '/tmp/a', '/b')).toThrow('to no resource');
    // CouchDB's Destination header names a document without giving its full path.
    expect(() => copy('/db/a', 'b')).toThrow(AMBIGUOUS);
  });

  it("don't apply `resource: false` to a path that matches only after normalization", () => {
    const routes = new RouteTable([{ path: /^\/(login|@me|logout\/?)$/, resource: false }], 'r');
    const find = (url: string): string | undefined =>
      routes.find({ method: 'POST', url, headers: {} } as IncomingMessage)?.resource;
    for (const url of ['/login?a=b', 'http://host/@me', '/logout/'])
      expect(find(url)).toBeUndefined();
    for (const url of ['/login/', '/%40me']) expect(find(url)).toBe('r');
  });

  it('cannot be bypassed with another spelling of a path', () => {
    for (const host of ['host', 'a-b.example:8080', '[::1]:80']) {
      expect(place('PUT', `http://${host}/orders/42`)).toBe('orders/42');
    }
    // A handler could treat this as the order `a/b`, which has a different lock.
    expect(() => place('PUT', '/orders/a%2fb')).toThrow(AMBIGUOUS);
    expect(place('PUT', '/elsewhere/a%2fb')).toBe('r');
    expect(place('PUT', '/elsewhere/a%20b')).toBe('r');
    // Some services strip path parameters, and Express ignores case and trailing slashes.
    for (const [method, target] of [
      ['PUT', '/orders/42;x'],
      ['PUT', '/orders;x/42'],
      ['PUT', '/orders/42%3bx'],
      ['PUT', '/orders/42%3Fx'],
      ['PUT', '/orders/42%23x'],
      ['PUT', '/ORDERS/42'],
      ['PUT', '/Orders/42/'],
      ['GET', '/Export'],
      ['POST', '/LOGIN'],
      // Express does not decode fixed segments.
      ['POST', '/%6Cogin'],
      ['PUT', '/%6frders/42'],
      // `new URL(target, base)` interprets `x` as a host.
      ['PUT', '//x/orders/42'],
      ['PUT', '///x/orders;y/42'],
      ['PUT', 'http://host//x/orders/42'],
      ['PUT', 'http:///x/orders/42'],
      // Fastify 4 treats the semicolon as the end of the path.
      ['PUT', '/orders/42;a/b'],
      // OData treats the first path as `/orders/42`, and Python parses the digits in the second as
      // 42.
      ['PUT', '/orders(42)'],
      ['PUT', '/orders/%D9%A4%D9%A2'],
      ['PUT', '/orders/42+'],
      ['PUT', '/orders/42.'],
      ['PUT', '/orders/%EF%BD%81'],
      ['PUT', '/orders/\u00e9'],
      ['PUT', '/orders/%E9'],
      ['PUT', '/Elsewhere;x'],
    ] as const) {
      expect(() => place(method, target), target).toThrow(AMBIGUOUS);
    }
    expect(place('PUT', '/orders/aBc/')).toBe('orders/aBc');
    expect(place('GET', '/export/')).toBe('export');
    expect(place('PUT', '/Elsewhere')).toBe('r');
    expect(place('PUT', '/orders/M%C3%BCller:a-b_c~1.0@x')).toBe('orders/Müller:a-b_c~1.0@x');
    for (const target of [
      '/releases/42/../../login',
      '/releases/42/%2e%2e/%2E%2E/login',
      '/releases/42/%252e%252e/%252e%252e/login',
      '/releases%2f..%2flogin',
      '/releases/..;x/login',
      '/./login',
      '/x\\..\\login',
      '//login',
      '%2flogin',
      '/login%2f%2e%2e%5creleases',
      '/login#/../releases',
      // Services disagree on where the path begins.
      'http://host?/releases/42',
      'http://host~42/',
      'http://host:a/',
      'http://host\\releases/42',
      'http://host',
      '?/releases/42',
      '',
      // `Number('\n42')` is 42, and `.` in the pattern of a route does not match a line break.
      '/releases/%0A42',
      '/releases/42%250d',
      '/releases/%C2%8542',
      '/releases/%E2%80%A842',
      '/releases/42%20',
      '/releases/%C2%A042',
      '/releases/42%2520/',
      '/releases/42%20;x',
    ]) {
      expect(() => place('POST', target), target).toThrow(AMBIGUOUS);
    }
  });
});
