/** Tests the server's health endpoints and the routes to its other pages. */
import { afterEach, beforeEach, expect, test } from 'vitest';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { HoldfastError } from '../../../../holdfast/src/model/errors.ts';
import { SIGNING_KEYS_PATH } from '../../../../holdfast/src/model/signing-keys.ts';
import { ServerFixture } from '../../../test/security/server-fixture.ts';

const HEALTHY = [200, '{"health":"true","reason":""}'];

let clock: ManualClock;
let fixture: ServerFixture;

beforeEach(async () => {
  clock = new ManualClock();
  fixture = await ServerFixture.open({ clock });
});

afterEach(() => fixture[Symbol.asyncDispose]());

async function get(path: string): Promise<[status: number, body: string]> {
  const response = await fetch(`${fixture.server.url}${path}`);
  return [response.status, await response.text()];
}

function unhealthy(reason: string): [status: number, body: string] {
  return [503, `{"health":"false","reason":"${reason}"}`];
}

function fail(): Promise<never> {
  return Promise.reject(new HoldfastError('unavailable', 'the disk failed'));
}

test.each([
  { alarm: 'no-space', name: 'NOSPACE', other: 'CORRUPT' },
  { alarm: 'corrupt', name: 'CORRUPT', other: 'NOSPACE' },
] as const)(
  '/health fails during the alarm $name, unless the query excludes it',
  async ({ alarm, name, other }) => {
    await fixture.kv.operator.arm(alarm);
    expect(await get('/health')).toEqual(unhealthy(`ALARM ${name}`));
    expect(await get(`/health?exclude=${other}`)).toEqual(unhealthy(`ALARM ${name}`));
    expect(await get(`/health?exclude=${name}`)).toEqual(HEALTHY);
    expect(await get(`/health?exclude=${other}&exclude=${name.toLowerCase()}`)).toEqual(HEALTHY);
    await fixture.kv.operator.disarm(alarm);
    expect(await get('/health')).toEqual(HEALTHY);
  },
);

test('a full store is live and ready, so that clients can free space', async () => {
  await fixture.kv.operator.arm('no-space');
  for (const path of ['/livez', '/readyz']) expect(await get(path)).toEqual([200, 'ok\n']);
});

test('/health fails with the reason if the store cannot be read', async () => {
  fixture.kv.range = fail;
  expect(await get('/health')).toEqual(unhealthy('RANGE ERROR:the disk failed'));
});

test('a server whose store has failed is neither live nor ready', async () => {
  fixture.kv.status = fail;
  for (const path of ['/livez', '/healthz', '/readyz']) {
    expect(await get(path)).toEqual([503, 'the disk failed\n']);
  }
});

test('during the delay of a shutdown, the server is live, but neither ready nor healthy', async () => {
  const drained = fixture.server.drain(0, 1_000);
  expect(await get('/health')).toEqual(unhealthy('server is shutting down'));
  expect(await get('/readyz')).toEqual([503, 'server is shutting down\n']);
  for (const path of ['/livez', '/healthz']) expect(await get(path)).toEqual([200, 'ok\n']);
  await fixture.server.close();
  clock.advance(1_000);
  await drained;
});

test('a failure to read the signing keys is reported, and caches must not keep it', async () => {
  fixture.server.backend.signingKeys.published = fail;
  const response = await fetch(`${fixture.server.url}${SIGNING_KEYS_PATH}`);
  expect([response.status, await response.text()]).toEqual([503, 'the disk failed\n']);
  expect(response.headers.get('cache-control')).toBe('no-store');
});

test.each([
  ['/console', '/console/'],
  ['/console/simulator', '/console/simulator/'],
])('%s redirects to %s, where relative links work', async (path, location) => {
  const response = await fetch(`${fixture.server.url}${path}`, { redirect: 'manual' });
  await response.text();
  expect([response.status, response.headers.get('location')]).toEqual([302, location]);
});
