/** Evaluates a transaction's comparisons against stored records. */
import { type Bytes, compareBytes } from 'holdfast/internal';
import type { Compare } from '../model/transaction.ts';
import {
  createRevisionOf,
  leaseOfRecord,
  modRevisionOf,
  valueOfRecord,
  versionOf,
} from './layout.ts';

/** Reads a number from a stored record. */
export const NUMBER_READERS: Readonly<
  Record<'version' | 'create' | 'mod', (record: Bytes) => number>
> = {
  version: versionOf,
  create: createRevisionOf,
  mod: modRevisionOf,
};

/** For a missing key, comparisons of the value fail, and all numbers are 0. */
export function satisfies(compare: Compare, record: Bytes | undefined): boolean {
  switch (compare.target) {
    case 'value': {
      if (!record) return false;
      return matches(compareBytes(valueOfRecord(record), compare.value), compare.result);
    }
    case 'lease': {
      const lease = record ? leaseOfRecord(record) : 0n;
      return matches(lease < compare.value ? -1 : lease > compare.value ? 1 : 0, compare.result);
    }
    default: {
      const number = record ? NUMBER_READERS[compare.target](record) : 0;
      return matches(number - compare.value, compare.result);
    }
  }
}

/** The maximum number of value bytes that are compared for each record. */
export function valueBytesCompared(compare: Compare): number {
  return compare.target === 'value' ? compare.value.length : 0;
}

function matches(order: number, result: Compare['result']): boolean {
  switch (result) {
    case '=':
      return order === 0;
    case '!=':
      return order !== 0;
    case '<':
      return order < 0;
    case '>':
      return order > 0;
  }
}
