/** A mistyped option must not silently switch off a protection. */
import { Duplex, Writable } from 'node:stream';
import { expect, test } from 'vitest';
import { freshDirectory } from '../../../../../test/support/servers/daemon.ts';
import { createHoldfast } from '../../database/postgres/holdfast.ts';
import { guardCache } from '../cache/agent.ts';
import { nginxCache } from '../cache/targets.ts';
import { guardFiles } from '../file/guard.ts';
import { guardHttp } from '../http/guard.ts';
import { guardProxy } from '../http/proxy.ts';
import { guardObjects } from '../object/guard.ts';
import { guardRedis } from '../redis/index.ts';
import { fetchSigningKeys } from '../signed-tokens/fetched-signing-keys.ts';
import { signingKeySet } from '../signed-tokens/signed-token.ts';
import { guardStream } from '../stream/guard.ts';

const marks = freshDirectory('marks');
const device = new Duplex({ read() {}, write() {} });
const unreachable = (): Promise<never> => Promise.reject(new Error('must not be called'));
const store = { url: 'http://127.0.0.1:1/bucket', fetch: unreachable };

/** Opens each guard with these options beside its own. */
const GUARDS: Readonly<Record<string, (options: object) => unknown>> = {
  postgres: (options) => createHoldfast({ begin: unreachable, unsafe: unreachable }, options),
  file: (options) => guardFiles('/nowhere/at/all', { lock: 'a', ...options }),
  object: (options) => guardObjects(store, { lock: 'a', ...options }),
  redis: (options) => guardRedis(unreachable, options),
  http: (options) => guardHttp(marks, options),
  proxy: (options) => guardProxy('http://a', { marks, ...options }),
  stream: (options) => guardStream(device, { marks, resource: 'a', ...options }),
  cache: (options) => guardCache('http://a', { marks, caches: [], ...options }),
};

const rejectionOf = (name: string): object => ({
  code: 'invalid-argument',
  message: expect.stringContaining(`Unknown option "${name}"`),
});

test.each(Object.entries(GUARDS))('%s: an unknown option is refused', async (_name, open) => {
  const rule = { keys: signingKeySet([]), require: true };
  await expect((async () => open({ lok: 'a' }))()).rejects.toMatchObject(rejectionOf('lok'));
  await expect((async () => open({ signedTokens: rule }))()).rejects.toMatchObject(
    rejectionOf('require'),
  );
});

test.each<[string, string, () => unknown]>([
  ['a route', 'method', () => proxy({ resource: 'a', method: ['PUT'] })],
  ['an object store', 'time', () => guardObjects({ ...store, time: 1 } as never, { lock: 'a' })],
  ['nginx', 'level', () => nginxCache({ url: 'http://a', directory: 'a', level: '1' } as never)],
  ['keys', 'secure', () => fetchSigningKeys('http://127.0.0.1:1', { secure: true } as never)],
])('%s: an unknown option is refused', async (_name, option, open) => {
  await expect((async () => open())()).rejects.toMatchObject(rejectionOf(option));
});

test.each(Object.entries(GUARDS))('%s: an unknown kind of lock is refused', async (_name, open) => {
  const message = expect.stringContaining(`kind: expected lock, read-write-lock, semaphore`);
  const refusal = { code: 'invalid-argument', message };
  await expect((async () => open({ kind: 'readwrite-lock' }))()).rejects.toMatchObject(refusal);
});

test.each([
  ['a route without a resource', 'expected the name of a resource', () => proxy({})],
  ['a method as text', 'methods: expected a list', () => proxy({ resource: 'a', methods: 'PUT' })],
  ['a path as text', 'path: expected a regular', () => proxy({ resource: 'a', path: '/a' })],
  ['a mistyped rule of a route', 'rule: expected', () => proxy({ resource: 'a', rule: 'once' })],
])('an HTTP guard refuses %s', async (_what, problem, open) => {
  await expect(open()).rejects.toThrow(problem);
});

test.each<[string, () => unknown]>([
  ['marks:', () => guardHttp({} as never)],
  ['marks:', () => GUARDS.proxy!({ marks: undefined })],
  ['marks:', () => GUARDS.stream!({ marks: undefined })],
  ['marks:', () => GUARDS.cache!({ marks: undefined })],
  ['markRetention is not', () => GUARDS.stream!({ markRetention: '30d' })],
  ['markRetention is not', () => GUARDS.cache!({ markRetention: '30d' })],
  ['resource:', () => GUARDS.stream!({ resource: undefined })],
  ['device:', () => guardStream(new Writable() as never, { marks, resource: 'a' })],
  ['caches:', () => GUARDS.cache!({ caches: ['http://a'] })],
  ['store.url:', () => guardObjects({ url: 's3://bucket' }, { lock: 'a' })],
  [
    'secretAccessKey',
    () => guardObjects({ ...store, accessKeyId: 'a', region: 'b' }, { lock: 'a' }),
  ],
  ['leave out markRetention', () => GUARDS.object!({ markRetention: '1d' })],
  ['a lock for each name', () => GUARDS.file!({ markRetention: '1d' })],
])('a wrong argument is refused when the guard is made: %s', async (problem, open) => {
  const refusal = { code: 'invalid-argument', message: expect.stringContaining(problem) };
  await expect((async () => open())()).rejects.toMatchObject(refusal);
});

function proxy(route: object): unknown {
  return guardProxy('http://127.0.0.1:1', { marks, routes: [route as never] });
}
