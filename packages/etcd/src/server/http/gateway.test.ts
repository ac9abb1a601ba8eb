/** Tests the JSON gateway's routes and its line-delimited streams. */
import { expect, test, vi } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ServerFixture } from '../../../test/security/server-fixture.ts';
import { DeadlineTimer } from '../../wire/net/deadline-timer.ts';

const KEY = btoa('k');

/** Reads the results of the first `count` lines of a stream, and ends the stream. */
async function readResults(response: Response, count: number): Promise<unknown[]> {
  let received = '';
  for await (const part of response.body!) {
    received += Buffer.from(part).toString('latin1');
    if (received.split('\n').length > count) break;
  }
  return received.split('\n', count).map((line) => JSON.parse(line).result);
}

function put(fixture: ServerFixture, key: string, value: string): Promise<unknown> {
  return fixture.kv.txn({ success: [{ type: 'put', key: utf8(key), value: utf8(value) }] });
}

test('the older prefix /v3beta reaches the same methods', async () => {
  await using fixture = await ServerFixture.open();
  await put(fixture, 'k', 'v');
  const response = await fixture.json('/v3beta/kv/range', JSON.stringify({ key: KEY }));
  expect(await response.json()).toMatchObject({ kvs: [{ key: KEY, value: btoa('v') }] });
});

test('a long message of a stream is one complete line, and the next message follows it', async () => {
  await using fixture = await ServerFixture.open();
  const long = '0123456789'.repeat(30_000);
  await put(fixture, 'e/1', long);
  const response = await fixture.json('/v3/election/observe', JSON.stringify({ name: btoa('e') }));
  await put(fixture, 'e/1', 'short');
  expect(await readResults(response, 2)).toMatchObject(
    [long, 'short'].map((value) => ({ kv: { value: btoa(value) } })),
  );
});

test('a call that has ended is not kept in memory until its deadline', async () => {
  await using fixture = await ServerFixture.open();
  using add = vi.spyOn(DeadlineTimer.prototype, 'add');
  const body = JSON.stringify({ key: KEY });
  await (await fixture.json('/v3/kv/range', body, { 'grpc-timeout': '1H' })).json();
  expect(add).toHaveBeenCalledOnce();
  await expect.poll(() => add.mock.calls[0]![0].deadlineSlot).toBeUndefined();
});
