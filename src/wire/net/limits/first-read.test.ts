import { once } from 'node:events';
import { Socket } from 'node:net';
import { beforeEach, expect, test } from 'vitest';
import { ManualClock } from '../../../base/clock.ts';
import { turn } from '../../../testing/waiting.ts';
import { FULL_READ_BYTES, READ_AHEAD_BYTES } from '../read-into.ts';
import { ClientMemoryBudget } from './client-memory-budget.ts';
import { waitForFirstRead } from './first-read.ts';

const BUDGET_BYTES = 3 * 2 ** 20;
/** The time for the 192 KiB of one connection, if the whole budget takes 16 s. */
const PAUSE_MS = 1_000;

let clock: ManualClock;
let budget: ClientMemoryBudget;
let served: string[];

beforeEach(() => {
  clock = new ManualClock();
  budget = new ClientMemoryBudget(BUDGET_BYTES, clock);
  served = [];
});

function open(name: string, bytes: number): Socket {
  const socket = new Socket();
  socket.push(Buffer.alloc(bytes));
  waitForFirstRead(socket, budget, () => served.push(name));
  return socket;
}

function fillHalf(): void {
  const group = { name: 'user ann', isAnonymous: false };
  budget.update({ group, heldBytes: BUDGET_BYTES / 2, evict: () => expect.fail('evicted') });
}

async function after(ms: number): Promise<string[]> {
  clock.advance(ms);
  for (let i = 0; i < 5; i++) await turn();
  return served.splice(0);
}

test('only connections that begin with a long request wait, and only while memory is short', async () => {
  open('before', FULL_READ_BYTES);
  fillHalf();
  for (const name of ['first', 'second']) open(name, FULL_READ_BYTES);
  open('short', FULL_READ_BYTES - 1);
  expect(served.splice(0)).toEqual(['before', 'short']);
  expect(await after(0)).toEqual(['first']);
  expect(await after(PAUSE_MS - 1)).toEqual([]);
  expect(await after(1)).toEqual(['second']);
  expect(budget.heldBytes).toBe(BUDGET_BYTES / 2);
});

test('waiting connections count, and those beyond the budget are closed', async () => {
  fillHalf();
  const room = BUDGET_BYTES / 2 / READ_AHEAD_BYTES;
  const sockets = Array.from({ length: room + 5 }, () => open('long', FULL_READ_BYTES));
  const left = sockets.filter(({ destroyed }) => !destroyed);
  expect(left).toHaveLength(room);
  await Promise.all(left.map((socket) => once(socket.destroy(), 'close')));
  expect(await after(PAUSE_MS)).toEqual([]);
  expect(budget.heldBytes).toBe(BUDGET_BYTES / 2);
});
