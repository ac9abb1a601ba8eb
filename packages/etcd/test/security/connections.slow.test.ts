/**
 * Tests that exhausting the per-server or per-address connection limit doesn't lock out other
 * users.
 */
import { once } from 'node:events';
import { type ClientHttp2Session, connect as connectHttp2 } from 'node:http2';
import { connect } from 'node:net';
import { afterEach, expect, test } from 'vitest';
import { eventually } from '../../../../test/support/waiting.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { PASSWORD_COST } from '../../src/server/access/passwords.ts';
import {
  AuthService,
  HealthService,
  KVService,
  LeaseService,
  WatchService,
} from '../../src/wire/messages/methods.ts';
import { PASSWORDS, ServerFixture } from './server-fixture.ts';

const CONNECTIONS_MAX = 8;

const cleanups: (() => unknown)[] = [];
let fixture: ServerFixture;

afterEach(async () => {
  for (const cleanup of cleanups.splice(0)) cleanup();
  await fixture[Symbol.asyncDispose]();
});

async function connectionsOf({ server }: ServerFixture): Promise<number> {
  return Number(/^holdfast_connections (\d+)/m.exec(await server.metrics!.render())![1]);
}

/** Opens a stream, and only sends a message if there's a token. */
async function overHttp2(token?: string): Promise<void> {
  const session: ClientHttp2Session = connectHttp2(fixture.server.url);
  cleanups.push(() => session.destroy());
  session.on('error', () => {});
  const stream = session.request({
    ':method': 'POST',
    ':path': LeaseService.LeaseKeepAlive.path,
    'content-type': 'application/grpc',
    te: 'trailers',
    ...(token === undefined ? {} : { token }),
  });
  stream.on('error', () => {});
  if (token !== undefined) stream.write(Uint8Array.of(0, 0, 0, 0, 2, 8, 1));
  await once(session, 'remoteSettings');
  await new Promise<void>((resolve) => session.ping(() => resolve()));
}

/** Announces a request body and does not send it; with a token, a watch that lasts. */
async function overHttp1(token?: string): Promise<void> {
  const socket = connect(fixture.server.port, '127.0.0.1');
  cleanups.push(() => socket.destroy());
  socket.on('error', () => {});
  socket.write('GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n');
  await once(socket, 'data');
  const rest =
    token === undefined
      ? 'content-length: 9'
      : `transfer-encoding: chunked\r\nauthorization: ${token}`;
  socket.write(`POST /v3/watch HTTP/1.1\r\nhost: localhost\r\n${rest}\r\n\r\n`);
}

const WAYS = [
  { over: 'HTTP/2', begin: overHttp2 },
  { over: 'HTTP/1.1', begin: overHttp1 },
];
const LIMITS = [
  { of: 'a server', limit: { maxConnections: CONNECTIONS_MAX } },
  { of: 'an address', limit: { maxConnectionsPerAddress: CONNECTIONS_MAX } },
];
const CASES = LIMITS.flatMap((limit) => WAYS.map((way) => ({ ...limit, ...way })));

async function expectRoomForUsers(occupy: () => Promise<void>): Promise<void> {
  let isLost = false;
  const onDisconnect = (): void => {
    isLost = true;
  };
  const ann = await fixture.as('ann', { onDisconnect });
  const watch = ann.stream(WatchService.Watch);
  watch.send({ createRequest: { key: utf8('a') } });
  await watch.responses()[Symbol.asyncIterator]().next();
  for (let i = 0; i < 2 * CONNECTIONS_MAX; i++) await occupy();
  await eventually(
    async () => (await connectionsOf(fixture)) === CONNECTIONS_MAX,
    'the server to be full',
  );
  expect(isLost).toBe(false);
  // Another user can connect.
  await (await fixture.as('root')).unary(KVService.Range, { key: utf8('a') });
  expect(isLost).toBe(false);
  expect(await connectionsOf(fixture)).toBeLessThanOrEqual(CONNECTIONS_MAX);
}

test.each(CASES)(
  'anonymous clients with all connections of $of over $over keep no user out, and take no connection of a user',
  async ({ limit, begin }) => {
    fixture = await (await ServerFixture.open(limit)).withAccessControl();
    await expectRoomForUsers(begin);
  },
);

test.each(CASES)(
  "a user who holds all connections of $of over $over can't lock out other users",
  async ({ limit, begin }) => {
    fixture = await (await ServerFixture.open(limit)).withAccessControl();
    const token = await fixture.token('eve');
    await expectRoomForUsers(() => begin(token));
  },
);

test.each(WAYS)(
  'a user who opens too many connections over $over loses the newest, and not the one at work',
  async ({ begin }) => {
    fixture = await (
      await ServerFixture.open({ maxConnections: CONNECTIONS_MAX })
    ).withAccessControl();
    const token = await fixture.token('ann');
    await expectRoomForUsers(() => begin(token));
  },
);

test('a login has time to finish while one user has all other connections, and anonymous clients connect', async () => {
  // The login takes as long as in production.
  const options = { maxConnections: 40, passwordCost: PASSWORD_COST };
  fixture = await (await ServerFixture.open(options)).withAccessControl();
  const token = await fixture.token('eve');
  for (let i = 0; i < 50; i++) await overHttp2(token);
  let isLost = false;
  const onDisconnect = (): void => {
    isLost = true;
  };
  const ann = fixture.client({ onDisconnect });
  await ann.unary(HealthService.Check, {});
  for (let i = 0; i < 3; i++) await overHttp2();
  await ann.unary(AuthService.Authenticate, { name: 'ann', password: PASSWORDS.ann });
  expect(isLost).toBe(false);
});

/** Streams for which no message ever comes. */
async function manyStreams(count: number): Promise<ClientHttp2Session> {
  const session = connectHttp2(fixture.server.url);
  cleanups.push(() => session.destroy());
  session.on('error', () => {});
  for (let i = 0; i < count; i++) {
    const path = { ':method': 'POST', ':path': LeaseService.LeaseKeepAlive.path };
    const stream = session.request({ ...path, 'content-type': 'application/grpc', te: 'trailers' });
    stream.on('error', () => {});
  }
  await Promise.race([once(session, 'close'), new Promise((done) => session.ping(done))]);
  return session;
}

test('anonymous clients that fill the memory with many small connections close none of a user', async () => {
  fixture = await (await ServerFixture.open({ clientMemoryBytesMax: 2 ** 20 })).withAccessControl();
  let isLost = false;
  const onDisconnect = (): void => {
    isLost = true;
  };
  const watches = (await fixture.as('ann', { onDisconnect })).stream(WatchService.Watch);
  for (let i = 0; i < 60; i++) watches.send({ createRequest: { key: utf8(`a/${i}`) } });
  const answers = watches.responses()[Symbol.asyncIterator]();
  for (let i = 0; i < 60; i++) await answers.next();
  const anonymous: ClientHttp2Session[] = [];
  for (let i = 0; i < 40; i++) anonymous.push(await manyStreams(20));
  await eventually(
    () => anonymous.some(({ destroyed }) => destroyed),
    'an anonymous client to be disconnected',
  );
  expect(isLost).toBe(false);
});
