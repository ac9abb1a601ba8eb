import { expect, test } from 'vitest';
import { RoundRobin } from './round-robin.ts';

const [a, b, c] = [{}, {}, {}];

function rest(queue: RoundRobin<string>): string[] {
  const items: string[] = [];
  for (let item = queue.next(); item; item = queue.next()) items.push(item);
  return items;
}

test('groups are served in turn, and so are the members of a group', () => {
  const queue = new RoundRobin<string>();
  for (const item of ['a1', 'a2', 'a3']) queue.add({ group: 'crowd', member: a }, item);
  for (const item of ['b1', 'b2']) queue.add({ group: 'crowd', member: b }, item);
  for (const item of ['c1', 'c2']) queue.add({ group: 'other', member: c }, item);
  expect(rest(queue)).toEqual(['a1', 'c1', 'b1', 'c2', 'a2', 'b2', 'a3']);
  expect(queue.isEmpty).toBe(true);
});

test('a member has a separate queue in each group', () => {
  const queue = new RoundRobin<string>();
  for (const item of ['a1', 'a2']) queue.add({ group: 'crowd', member: a }, item);
  queue.add({ group: 'other', member: a }, 'b1');
  expect(rest(queue)).toEqual(['a1', 'b1', 'a2']);
});

test('the items of a member stay in order, however many there are', () => {
  const queue = new RoundRobin<number>();
  const items = Array.from({ length: 10_000 }, (_, i) => i);
  for (const item of items) queue.add({ group: '', member: a }, item);
  const served = items.map(() => queue.next());
  expect(served).toEqual(items);
});

test('skips a dropped item at any position, and dropping it twice is harmless', () => {
  const queue = new RoundRobin<string>();
  const add = (member: object, item: string) => queue.add({ group: '', member }, item);
  const [a1, , a3, , a5] = ['a1', 'a2', 'a3', 'a4', 'a5'].map((item) => add(a, item));
  const b1 = add(b, 'b1');
  for (const entry of [a3, a1, a5, a5, b1]) queue.drop(entry!);
  add(a, 'a6');
  expect(rest(queue)).toEqual(['a2', 'a4', 'a6']);
  queue.drop(add(c, 'c1'));
  expect(queue.isEmpty).toBe(true);
});

test('divisions take turns, however many groups each has', () => {
  const queue = new RoundRobin<string>();
  const add = (divisions: string[], group: string): unknown =>
    queue.add({ divisions, group, member: {} }, group);
  for (let i = 0; i < 100; i++) add(['anonymous', 'large site'], `network ${i}`);
  add(['anonymous', 'small site'], 'visitor');
  add(['users'], 'ann');
  const order = Array.from({ length: 4 }, () => queue.next());
  expect(order).toEqual(['network 0', 'ann', 'visitor', 'network 1']);
});
