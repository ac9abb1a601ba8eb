/** Tests the order in which a store reserves disk space. */

import { expect, it } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import type { OrderedTable } from '../table/ordered-table.ts';
import type { Checkpoints } from './checkpoint/checkpoints.ts';
import { DiskReserve } from './disk-reserve.ts';
import type { Journal } from './journal/journal.ts';

it("a store reserves disk space for the next owner's journal before it reserves any for checkpoints", async () => {
  const reserved: string[] = [];
  let isFull = true;
  const journal = {
    roomBytes: 2 ** 30,
    makeRoom: async () => {},
    reserve: async () => {
      if (isFull) throw Object.assign(new Error('full'), { code: 'ENOSPC' });
      reserved.push('journal');
    },
  };
  const checkpoints = {
    hasRoomFor: () => reserved.includes('checkpoint'),
    reserve: async () => void reserved.push('checkpoint'),
  };
  const reserve = new DiskReserve({
    clock: new ManualClock(),
    table: { usedBytes: 0, recordBytes: 0 } as OrderedTable,
    journal: journal as unknown as Journal,
    checkpoints: checkpoints as unknown as Checkpoints,
    usualRequestBytes: 1_000,
  });
  await reserve.extend(undefined);
  expect(reserved).toEqual([]);
  expect(reserve.isExhausted).toBe(true);
  isFull = false;
  await reserve.extend(undefined);
  expect(reserved).toEqual(['journal', 'checkpoint']);
  expect(reserve.isExhausted).toBe(false);
});
