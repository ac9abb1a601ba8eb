import type { Socket } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { endOf } from '../../../../../holdfast/src/base/abort.ts';
import { ManualClock } from '../../../../../holdfast/src/base/clock.ts';
import { inputKeyOf, queueKeyOf, setRenewing, setUser } from './client-group.ts';
import { Scheduler } from './scheduler.ts';

let clock: ManualClock;
let scheduler: Scheduler;

beforeEach(() => {
  clock = new ManualClock();
  scheduler = new Scheduler(clock);
});

afterEach(async () => {
  while (scheduler.isBusy) await nextTurn();
});

function connect(user?: string, remoteAddress = '192.0.2.1'): Socket {
  const socket = { remoteAddress } as Socket;
  if (user) setUser(socket, user);
  return socket;
}

/** Processes input for `ms` in steps of an eighth of a millisecond. Resolves with the time until its end. */
function receive(socket: Socket, ms: number): Promise<number> {
  const sinceMs = clock.now();
  let steps = 8 * ms;
  return new Promise((resolve) => {
    scheduler.add(inputKeyOf(socket), () => {
      clock.skip(1 / 8);
      if (--steps === 0) resolve(clock.now() - sinceMs);
      return steps > 0;
    });
  });
}

test('work begins at once while nothing waits', () => {
  const sinceMs = clock.now();
  void receive(connect(), 0.5);
  expect(clock.now() - sinceMs).toBe(0.5);
});

test('all kinds of work together block the event loop for two milliseconds', async () => {
  function* steps(): Generator<void, void> {
    for (let i = 0; i < 40; i++) yield clock.skip(1 / 8);
  }
  for (let i = 0; i < 20; i++) {
    const socket = connect(`user ${i}`);
    void receive(socket, 5);
    void scheduler.run(steps(), queueKeyOf(socket), () => false);
    void scheduler.turn(queueKeyOf(socket)).then(async () => {
      for (let hop = 0; hop < 10; hop++) await undefined;
      clock.skip(1);
    });
  }
  const turnsMs: number[] = [];
  while (scheduler.isBusy) {
    const sinceMs = clock.now();
    await nextTurn();
    turnsMs.push(clock.now() - sinceMs);
  }
  expect(Math.max(...turnsMs)).toBe(2);
});

test('groups get equal time, whatever the number of their connections and the size of their work', async () => {
  for (let i = 0; i < 100; i++) void receive(connect('eve'), 2);
  const short = Array.from({ length: 80 }, () => receive(connect('ann'), 1 / 8));
  expect(await short.at(-1)).toBe(20);
});

test('all clients without a login together get as much time as the users', async () => {
  for (let i = 0; i < 100; i++) void receive(connect(undefined, `192.0.2.${i}`), 2);
  expect(await receive(connect('ann'), 5)).toBe(10);
});

test('the networks of one site count as one client without a login', async () => {
  for (let i = 0; i < 100; i++) void receive(connect(undefined, `2001:db8:1:${i}::1`), 2);
  expect(await receive(connect(), 5)).toBe(10);
});

test.each([
  ['its own user', () => 'ann'],
  ['other users', (i: number) => `user ${i}`],
])('a connection that renews leases passes the connections of %s', async (_, userOf) => {
  for (let i = 0; i < 100; i++) void receive(connect(userOf(i)), 2);
  const [renewing, control] = [connect('ann'), connect('ann')];
  setRenewing(renewing);
  expect(await Promise.all([receive(control, 1), receive(renewing, 1)])).toEqual([102, 2]);
});

test('a call that ends leaves the queue at once', async () => {
  const call = new AbortController();
  const turn = scheduler.turn(queueKeyOf(connect()), endOf(call));
  expect(scheduler.isBusy).toBe(true);
  call.abort();
  await turn;
  expect(scheduler.isBusy).toBe(false);
});
