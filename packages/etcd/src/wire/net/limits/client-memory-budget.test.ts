import { expect, test } from 'vitest';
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

test('watches may take half of the budget, and leave a quarter for the requests of their connection', () => {
  const budget = new ClientMemoryBudget(64 * MIB);
  expect([0, 1].map((more) => budget.allowsLasting(32 * MIB + more))).toEqual([true, false]);
  const watching = connection(32 * MIB);
  expect([16, 17].map((more) => budget.hasRoom(watching, more * MIB))).toEqual([true, false]);
});

test('a client with many small connections loses them, and not a client with a larger one', () => {
  const budget = new ClientMemoryBudget(64 * MIB);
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
  const budget = new ClientMemoryBudget(64 * MIB);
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

test.each([16, 256, 4_096])('of two answers of any size, one exceeds a budget of %i MiB', (mib) => {
  const budget = new ClientMemoryBudget(mib * MIB);
  const answers = [ANN, EVE].map((group) =>
    connection(1 + budget.cappedAnswerBytes(10_000 * MIB), group),
  );
  for (const answer of answers) budget.update(answer);
  expect(answers.filter(({ isClosed }) => isClosed)).toHaveLength(1);
  expect(budget.cappedAnswerBytes((mib / 2) * MIB)).toBe((mib / 2) * MIB);
});
