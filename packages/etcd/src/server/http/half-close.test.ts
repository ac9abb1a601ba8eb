/** Tests HTTP/1 clients that half-close the connection after sending a request. */
import { connect, type Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { expect, test } from 'vitest';
import { eventually } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ServerFixture } from '../../../test/security/server-fixture.ts';
import { prefixRange } from '../../kv/model/range.ts';
import { LockService } from '../../wire/messages/methods.ts';

const open = (port: number): Socket => connect({ port, host: '127.0.0.1', allowHalfOpen: true });

test.each(['1.0', '1.1'])(
  'a probe over HTTP/%s gets its page, and then the end',
  async (version) => {
    await using fixture = await ServerFixture.open();
    const { range } = fixture.kv;
    fixture.kv.range = async (...given) => {
      await new Promise((resolve) => setTimeout(resolve, 50));
      return await range(...given);
    };
    const socket = open(fixture.server.port).end(
      `GET /health HTTP/${version}\r\nhost: localhost\r\n\r\n`,
    );
    expect(await text(socket)).toMatch(/^HTTP\/1.1 200 .*"health":"true"/s);
  },
);

test('a client that waits for a lock loses its lock request', async () => {
  await using fixture = await ServerFixture.open();
  const lockRequests = async (): Promise<number> =>
    (await fixture.kv.range(prefixRange(utf8('a/')))).count;
  await fixture.client().unary(LockService.Lock, { name: utf8('a') });
  const body = '{"name":"YQ=="}';
  const socket = open(fixture.server.port);
  socket.write(
    `POST /v3/lock/lock HTTP/1.1\r\nhost: localhost\r\ncontent-length: ${body.length}\r\n\r\n${body}`,
  );
  await eventually(async () => (await lockRequests()) === 2, 'the lock request');

  expect(await text(socket.end())).toBe('');

  await eventually(async () => (await lockRequests()) === 1, 'the lock request to be deleted');
});
