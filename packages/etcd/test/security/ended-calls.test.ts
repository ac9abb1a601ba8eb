/**
 * Tests that a handler stops whenever its call finishes, for any reason. Otherwise, it would leak
 * memory.
 */
import { once } from 'node:events';
import { connect as connectHttp2 } from 'node:http2';
import { connect } from 'node:net';
import { setTimeout as pause } from 'node:timers/promises';
import { expect, onTestFinished, test } from 'vitest';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { encodeFramed } from '../../src/wire/messages/codec.ts';
import { AuthService, ElectionService, WatchService } from '../../src/wire/messages/methods.ts';
import { refusedCall, refusedJson, ServerFixture } from './server-fixture.ts';

const watchesOf = ({ kv }: ServerFixture): number | undefined => kv.metrics?.read()?.watches;

test('a truncated message ends the handler of a stream', async () => {
  await using fixture = await ServerFixture.open();
  const before = watchesOf(fixture)!;
  const session = connectHttp2(`http://127.0.0.1:${fixture.server.port}`).on('error', () => {});
  onTestFinished(() => session.destroy());
  const { path, request } = ElectionService.Observe;
  const headers = { ':method': 'POST', ':path': path, 'content-type': 'application/grpc' };
  const call = session.request(headers).resume();
  call.write(encodeFramed(request, { name: utf8('e') }));
  await expect.poll(() => watchesOf(fixture), { timeout: 10_000 }).toBe(before + 1);
  call.end(Buffer.alloc(1));
  await expect.poll(() => watchesOf(fixture), { timeout: 10_000 }).toBe(before);
});

test('a request behind a response that ends the connection is not carried out', async () => {
  await using fixture = await ServerFixture.open();
  const socket = connect(fixture.server.port, '127.0.0.1').resume();
  const body = '{"key":"YQ=="}';
  socket.write(
    'GET /version HTTP/1.0\r\nHost: localhost\r\nConnection: keep-alive\r\n\r\n' +
      `POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${body.length}\r\n\r\n${body}`,
  );
  await once(socket, 'close');
  await pause(50);
  expect((await fixture.kv.range({ key: utf8('a') })).count).toBe(0);
});

test('a request of a stream cannot decode into a long list', async () => {
  await using fixture = await ServerFixture.open();
  const request = { createRequest: { key: utf8('a'), filters: new Array(1_000).fill(0) } };
  const refused = { message: expect.stringContaining('too many operations') };
  expect(await refusedCall(fixture.client(), WatchService.Watch, request)).toMatchObject(refused);
  expect(await refusedJson(fixture, '/v3/watch', WatchService.Watch, request)).toMatchObject(
    refused,
  );
});

test('turning access control on again also ends the logins of open streams', async () => {
  await using fixture = await ServerFixture.openWithAccessControl();
  const stream = (await fixture.as('ann')).stream(WatchService.Watch);
  const responses = stream.responses()[Symbol.asyncIterator]();
  const watch = async (): Promise<boolean> => {
    stream.send({ createRequest: { key: utf8('a') } });
    return await responses.next().then(
      ({ value }) => value?.canceled === false,
      () => false,
    );
  };
  expect(await watch()).toBe(true);
  await (await fixture.as('root')).unary(AuthService.AuthDisable, {});
  await fixture.client().unary(AuthService.AuthEnable, {});
  expect(await watch()).toBe(false);
});
