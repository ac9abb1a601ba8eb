import type { Socket } from 'node:net';
import { expect, test } from 'vitest';
import { groupOf, setUser } from './client-group.ts';

const socketFrom = (remoteAddress: string): Socket => ({ remoteAddress }) as Socket;

test('a connection belongs to its network, and after a login to its first user', () => {
  const socket = socketFrom('2001:db8:1:2::9');
  expect(groupOf(socket)).toEqual({ name: '2001:db8:1:2', isAnonymous: true });
  setUser(socket, 'first');
  setUser(socket, 'second');
  expect(groupOf(socket)).toEqual({ name: 'user first', isAnonymous: false });
});
