import { expect, test } from 'vitest';
import { REQUEST, RESPONSE, Script } from '../../../test/http2/script.ts';

/**
 * Sends up to `count` requests, and stops when an early flush is due. Returns how many it sent, or `undefined` if
 * none was due.
 */
function ask(client: Script, count: number): number | undefined {
  for (let asked = 1; asked <= count; asked++) {
    const stream = client.connection.request(REQUEST);
    client.streams.set(stream.id, stream);
    // The request is complete only with its data.
    expect(client.connection.earlyFlush.isPeerIdle).toBe(false);
    stream.sendData(new Uint8Array(1), true);
    if (client.connection.earlyFlush.isPeerIdle) return asked;
  }
  return undefined;
}

/** Answers `count` open streams, the oldest first. */
function answer(client: Script, count: number): void {
  for (const id of [...client.streams.keys()].slice(0, count)) {
    client.headers(id, RESPONSE, true);
    client.streams.delete(id);
  }
}

test('is due when the peer is idle, after half as many requests as it answered, but at least 16', () => {
  const client = new Script('client');
  expect(ask(client, 64)).toBe(16);
  client.takeBytes();
  expect(ask(client, 48)).toBeUndefined();
  client.takeBytes();
  answer(client, 64);
  // A write without requests, such as a ping, does not count.
  client.connection.ping();
  client.takeBytes();
  expect(ask(client, 64)).toBe(32);
});

test('does not flush early while the peer is busy, or for a few requests', () => {
  const client = new Script('client');
  expect(ask(client, 15)).toBeUndefined();
  client.takeBytes();
  answer(client, 14);
  expect(ask(client, 64)).toBeUndefined();
});

test('ignores incomplete requests', () => {
  const client = new Script('client');
  client.connection.request(REQUEST).sendData(new Uint8Array(1));
  client.takeBytes();
  expect(ask(client, 64)).toBe(16);
});

test('does not wait for cancelled calls', () => {
  const client = new Script('client');
  ask(client, 20);
  client.takeBytes();
  for (const stream of client.streams.values()) stream.reset(8);
  client.streams.clear();
  client.takeBytes();
  expect(ask(client, 64)).toBe(16);
});
