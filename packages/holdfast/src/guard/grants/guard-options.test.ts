/**
 * Tests that every guard rejects mistyped options, which could otherwise silently turn off a
 * protection.
 */
import { Duplex, Writable } from 'node:stream';
import { expect, test } from 'vitest';
import { freshDirectory } from '#support/servers/daemon.ts';
import { createHoldfast } from '../../database/postgres/holdfast.ts';
import { guardCache } from '../cache/agent.ts';
import { nginxCache } from '../cache/targets.ts';
import { guardFiles } from '../file/guard.ts';
import { guardHttp } from '../http/guard.ts';
import { guardProxy } from '../http/proxy.ts';
import { guardObjects } from '../object/guard.ts';
import { guardRedis } from '../redis/index.ts';
import { guardStream } from '../stream/guard.ts';

const marks = freshDirectory('marks');
const device = new Duplex({ read() {}, write() {} });
const unreachable = (): Promise<never> => Promise.reject(new Error('must not be called'));
const store = { url: 'http://127.0.0.1:1/bucket', fetch: unreachable };

/** Opens each guard with the given options in addition to the ones that it requires. */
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

test.each(Object.entries(GUARDS))('%s: an unknown option is rejected', async (_name, open) => {
  await expect((async () => open({ lok: 'a' }))()).rejects.toMatchObject(rejectionOf('lok'));
});

test.each<[string, string, () => unknown]>([
  ['a route', 'method', () => proxy({ resource: 'a', method: ['PUT'] })],
  ['an object store', 'time', () => guardObjects({ ...store, time: 1 } as never, { lock: 'a' })],
  ['nginx', 'level', () => nginxCache({ url: 'http://a', directory: 'a', level: '1' } as never)],
])('%s: an unknown option is rejected', async (_name, option, open) => {
  await expect((async () => open())()).rejects.toMatchObject(rejectionOf(option));
});

test.each(Object.entries(GUARDS))(
  '%s: an unknown kind of lock is rejected',
  async (_name, open) => {
    const message = expect.stringContaining(
      '`kind` option must be one of lock, read-write-lock, semaphore',
    );
    const refusal = { code: 'invalid-argument', message };
    await expect((async () => open({ kind: 'readwrite-lock' }))()).rejects.toMatchObject(refusal);
  },
);

test.each([
  ['a route without a resource', "isn't a valid resource name", () => proxy({})],
  [
    "a method that's a string",
    '`methods` must be an array',
    () => proxy({ resource: 'a', methods: 'PUT' }),
  ],
  [
    "a path that's a string",
    '`path` must be a regular',
    () => proxy({ resource: 'a', path: '/a' }),
  ],
  [
    'a route with a mistyped rule',
    '`rule` option must be',
    () => proxy({ resource: 'a', rule: 'once' }),
  ],
])('an HTTP guard rejects %s', async (_what, problem, open) => {
  await expect(open()).rejects.toThrow(problem);
});

test.each<[string, () => unknown]>([
  ['`marks` must be', () => guardHttp({} as never)],
  ['`marks` must be', () => GUARDS.proxy!({ marks: undefined })],
  ['`marks` must be', () => GUARDS.stream!({ marks: undefined })],
  ['`marks` must be', () => GUARDS.cache!({ marks: undefined })],
  ["doesn't support `markRetention`", () => GUARDS.stream!({ markRetention: '30d' })],
  ["doesn't support `markRetention`", () => GUARDS.cache!({ markRetention: '30d' })],
  ['`resource` option', () => GUARDS.stream!({ resource: undefined })],
  ['`device` argument', () => guardStream(new Writable() as never, { marks, resource: 'a' })],
  ['`caches` must be', () => GUARDS.cache!({ caches: ['http://a'] })],
  ['`store.url` must be', () => guardObjects({ url: 's3://bucket' }, { lock: 'a' })],
  [
    'secretAccessKey',
    () => guardObjects({ ...store, accessKeyId: 'a', region: 'b' }, { lock: 'a' }),
  ],
  ['Remove the `markRetention` option', () => GUARDS.object!({ markRetention: '1d' })],
  ['a separate lock for each name', () => GUARDS.file!({ markRetention: '1d' })],
])('rejects an invalid argument when the guard is created: %s', async (problem, open) => {
  const refusal = { code: 'invalid-argument', message: expect.stringContaining(problem) };
  await expect((async () => open())()).rejects.toMatchObject(refusal);
});

function proxy(route: object): unknown {
  return guardProxy('http://127.0.0.1:1', { marks, routes: [route as never] });
}
