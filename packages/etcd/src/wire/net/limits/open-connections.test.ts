import { Socket } from 'node:net';
import { expect, test } from 'vitest';
import { type Newcomer, OpenConnections } from './open-connections.ts';

const BUSY = Number.POSITIVE_INFINITY;
const FROM_HERE: Newcomer = { network: '192.0.2.1', isNetworkFull: true, needsLogin: true };
const FROM_ELSEWHERE = { ...FROM_HERE, network: '192.0.2.99', isNetworkFull: false };

/** The connections of a server, with their idle times, and a count of reads of addresses and idle times. */
class World {
  readonly idleSince = new Map<Socket, number>();
  reads = 0;
  readonly open = new OpenConnections((socket) => {
    this.reads++;
    return this.idleSince.get(socket) ?? BUSY;
  });

  accept(address: string, user?: string): Socket {
    const socket = new Socket();
    Object.defineProperty(socket, 'remoteAddress', {
      get: () => {
        this.reads++;
        return address;
      },
    });
    this.open.add(socket);
    this.open.detected(socket);
    if (user !== undefined) this.open.loggedIn(socket, user);
    return socket;
  }

  /** Closes the connection that makes room. */
  close(newcomer: Newcomer): Socket | undefined {
    const socket = this.open.choose(newcomer);
    if (socket) this.open.delete(socket);
    return socket;
  }
}

test('the oldest connection without a login goes first, of the network that has most', () => {
  const world = new World();
  world.accept('192.0.2.1', 'ann');
  const other = world.accept('192.0.2.2');
  const anonymous = Array.from({ length: 3 }, () => world.accept('192.0.2.1'));
  expect(world.close(FROM_ELSEWHERE)).toBe(anonymous[0]);
  expect(world.close(FROM_HERE)).toBe(anonymous[1]);
  expect(world.close({ ...FROM_HERE, network: '192.0.2.2' })).toBe(other);
});

test.each([FROM_HERE, FROM_ELSEWHERE])(
  'a user with nearly all connections leaves a tenth to logins: %j',
  (newcomer) => {
    const world = new World();
    const eves = Array.from({ length: 39 }, () => world.accept('192.0.2.1', 'eve'));
    const ann = world.accept('192.0.2.1', 'ann');
    const logins: Socket[] = [];
    for (let i = 0; i < 4; i++) {
      expect(world.close(newcomer)).toBe(eves.pop());
      logins.push(world.accept('192.0.2.1'));
    }
    expect(world.close(newcomer)).toBe(logins[0]);
    expect(world.open.delete(ann)).toBe('192.0.2.1');
  },
);

test('users who have one busy connection each lose none', () => {
  const world = new World();
  const users = Array.from({ length: 9 }, (_, i) => world.accept('192.0.2.1', `user ${i}`));
  expect(world.close(FROM_HERE)).toBeUndefined();
  world.idleSince.set(users[4]!, 1);
  expect(world.close(FROM_HERE)).toBe(users[4]);
});

test('without access control, the network with most connections loses the one idle for longest', () => {
  const world = new World();
  const newcomer = { ...FROM_ELSEWHERE, needsLogin: false };
  const many = Array.from({ length: 3 }, () => world.accept('192.0.2.1'));
  world.idleSince.set(world.accept('192.0.2.2'), 1);
  expect(world.close(newcomer)).toBe(many[2]);
  world.idleSince.set(many[1]!, 7).set(many[0]!, 8);
  world.accept('192.0.2.1');
  expect(world.close(newcomer)).toBe(many[1]);
});

test('replacing an anonymous connection costs the same, however many connections are open', () => {
  const world = new World();
  for (let i = 0; i < 2_000; i++) world.accept(i % 2 ? '192.0.2.1' : '192.0.2.2');
  world.reads = 0;
  for (let i = 0; i < 100; i++) {
    world.close(FROM_HERE);
    world.accept('192.0.2.1');
  }
  expect(world.reads).toBeLessThan(1_000);
});
