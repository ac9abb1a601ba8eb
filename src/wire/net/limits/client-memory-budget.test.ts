import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { ManualClock } from '../../../base/clock.ts';
import type { ClientGroup } from './client-group.ts';
import { ClientMemoryBudget, type CountedConnection } from './client-memory-budget.ts';

const MIB = 2 ** 20;

const CROWD: ClientGroup = { name: '192.0.2.1', isAnonymous: true };
const ANN: ClientGroup = { name: 'user ann', isAnonymous: false };
const EVE: ClientGroup = { name: 'user eve', isAnonymous: false };

interface TestConnection extends CountedConnection {
  group: ClientGroup;
  heldBytes: number;
  isClosed: boolean;
}

function connection(heldBytes: number, group = CROWD): TestConnection {
  return {
    heldBytes,
    group,
    isClosed: false,
    evict() {
      this.isClosed = true;
    },
  };
}

async function turns(count: number): Promise<void> {
  for (let i = 0; i < count; i++) await nextTurn();
}

test('connections take turns, also when one of them has many requests', async () => {
  const budget = new ClientMemoryBudget(64 * MIB, new ManualClock());
  const [many, one] = [connection(MIB), connection(MIB)];
  const read: string[] = [];
  for (let i = 0; i < 5; i++) void budget.waitForTurn(many, 1).then(() => read.push('many'));
  void budget.waitForTurn(one, 1).then(() => read.push('one'));
  await turns(10);
  expect(read).toEqual(['many', 'one', 'many', 'many', 'many', 'many']);
});

test('long requests are read at a limited rate while clients hold much memory', async () => {
  const clock = new ManualClock();
  const budget = new ClientMemoryBudget(64 * MIB, clock);
  const attacker = connection(16 * MIB);
  let read = 0;
  const upload = async (): Promise<void> => {
    for (; read < 4; read++) await budget.waitForTurn(attacker, MIB);
  };
  budget.update(attacker);
  void upload();
  await turns(10);
  expect(read).toBe(1);
  clock.advance(16_000 / 64);
  await turns(10);
  expect(read).toBe(2);
  attacker.heldBytes = MIB;
  budget.update(attacker);
  clock.advance(16_000 / 64);
  await turns(10);
  expect(read).toBe(4);
});

test('tiny reads cause no pause until their pauses add up to half a millisecond', async () => {
  const budget = new ClientMemoryBudget(64 * MIB, new ManualClock());
  const attacker = connection(16 * MIB);
  let read = 0;
  budget.update(attacker);
  // At 4 MiB a second, each costs a tenth of a millisecond.
  for (let i = 0; i < 10; i++) void budget.waitForTurn(attacker, 420).then(() => read++);
  await turns(20);
  expect(read).toBe(5);
});

test('waiting reads of a closed connection do not delay other connections', async () => {
  const budget = new ClientMemoryBudget(64 * MIB, new ManualClock());
  const [gone, other] = [connection(32 * MIB), connection(MIB)];
  budget.update(gone);
  const waiting = [1, 2, 3].map(() => budget.waitForTurn(gone, MIB));
  budget.forget(gone);
  await Promise.all([...waiting, budget.waitForTurn(other, MIB)]);
});

test('watches count in the budget, but do not slow down requests', () => {
  const budget = new ClientMemoryBudget(64 * MIB, new ManualClock());
  const watching = { ...connection(32 * MIB), lastingBytes: 32 * MIB };
  budget.update(watching);
  expect([budget.heldBytes, budget.isUnderPressure]).toEqual([32 * MIB, false]);
  expect([budget.readsInTurns(watching), budget.allowsLasting(watching)]).toEqual([false, true]);
  // Requests still have a quarter of the budget.
  expect([16, 17].map((more) => budget.hasRoom(watching, more * MIB))).toEqual([true, false]);
  expect(budget.allowsLasting({ ...watching, lastingBytes: 32 * MIB + 1 })).toBe(false);
  const unfinished = connection(4 * MIB);
  budget.update(unfinished);
  expect([budget.isUnderPressure, budget.readsInTurns(unfinished)]).toEqual([true, true]);
  budget.forget(unfinished);
  budget.forget(watching);
  expect([budget.heldBytes, budget.isUnderPressure]).toEqual([0, false]);
});

test('only unread answers slow down long ones, and only those of users while clients must log in', () => {
  const budget = new ClientMemoryBudget(64 * MIB, new ManualClock());
  const hasManyUnread = (): boolean[] =>
    [true, false].map((ofUsersOnly) => budget.hasManyUnread({ ofUsersOnly }));
  const unfinished = connection(32 * MIB, ANN);
  budget.update(unfinished);
  expect([budget.isUnderPressure, ...hasManyUnread()]).toEqual([true, false, false]);
  const anonymous = { ...connection(4 * MIB), answerBytes: 4 * MIB };
  budget.update(anonymous);
  expect(hasManyUnread()).toEqual([false, true]);
  const user = { ...connection(4 * MIB, ANN), answerBytes: 4 * MIB };
  budget.update(user);
  expect(hasManyUnread()).toEqual([true, true]);
  for (const each of [unfinished, anonymous, user]) budget.forget(each);
  expect(hasManyUnread()).toEqual([false, false]);
});

test('a client with many small connections loses them, and not a client with a larger one', () => {
  const budget = new ClientMemoryBudget(64 * MIB, new ManualClock());
  const honest = connection(4 * MIB, ANN);
  budget.update(honest);
  const many = Array.from({ length: 200 }, () => connection(MIB, EVE));
  for (const one of many) budget.update(one);
  expect(honest.isClosed).toBe(false);
  expect(many.filter(({ isClosed }) => !isClosed).length).toBe(60);
  budget.forget(honest);
  for (const one of many) budget.forget(one);
  expect(budget.heldBytes).toBe(0);
});

test('connections without a login are closed first', () => {
  const budget = new ClientMemoryBudget(64 * MIB, new ManualClock());
  const [user, arriving] = [connection(40 * MIB, ANN), connection(16 * MIB)];
  budget.update(user);
  budget.update(arriving);
  // After its login, this connection has the same priority as `user`.
  arriving.group = EVE;
  budget.update(arriving);
  const anonymous = connection(9 * MIB);
  budget.update(anonymous);
  expect([user, arriving, anonymous].map(({ isClosed }) => isClosed)).toEqual([false, false, true]);
});

test('one connection waits for one turn of a client, however many connections that has', async () => {
  const budget = new ClientMemoryBudget(64 * MIB, new ManualClock());
  const read: string[] = [];
  for (let i = 0; i < 50; i++)
    void budget.waitForTurn(connection(MIB), 1).then(() => read.push('many'));
  void budget.waitForTurn(connection(MIB, ANN), 1).then(() => read.push('one'));
  await turns(5);
  expect(read.slice(0, 2)).toEqual(['many', 'one']);
});

test.each([16, 256, 4_096])('of two answers of any size, one exceeds a budget of %i MiB', (mib) => {
  const budget = new ClientMemoryBudget(mib * MIB, new ManualClock());
  const answers = [ANN, EVE].map((group) =>
    connection(1 + budget.cappedAnswerBytes(10_000 * MIB), group),
  );
  for (const answer of answers) budget.update(answer);
  expect(answers.filter(({ isClosed }) => isClosed)).toHaveLength(1);
  expect(budget.cappedAnswerBytes((mib / 2) * MIB)).toBe((mib / 2) * MIB);
});
