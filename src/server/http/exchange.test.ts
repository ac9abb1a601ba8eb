import { Socket } from 'node:net';
import { expect, test } from 'vitest';
import { eventually } from '../../testing/waiting.ts';
import { connectionOn } from './exchange.ts';

test('a connection calls its listeners when it ends, except those that were removed', async () => {
  const socket = new Socket();
  const ended: number[] = [];
  const removers = Array.from({ length: 20 }, (_, i) =>
    connectionOn(socket).onEnd(() => ended.push(i)),
  );
  expect(socket.listenerCount('close')).toBe(1);
  for (const remove of removers.slice(2)) remove();
  socket.destroy();
  await eventually(() => ended.length > 0, 'the end of the connection');
  expect(ended).toEqual([0, 1]);
  connectionOn(socket).onEnd(() => ended.push(2));
  expect(ended).toEqual([0, 1, 2]);
});
