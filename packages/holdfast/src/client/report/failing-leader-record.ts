/** The record that a candidate stores when it keeps failing. `doctor` and the console read it. */
import type { StoredRecord } from '../../backend/contract.ts';
import { parseObject } from '../../base/text.ts';
import { reservedKey } from '../../model/names.ts';

export interface FailingLeaderRecord {
  /** The election's name, including its namespace. */
  readonly name: string;
  /** The candidate that failed most recently. */
  readonly holder: string;
  /** How many times in a row that candidate has failed. */
  readonly failures: number;
  readonly error: string;
}

export function failingLeaderKey(namespace: string, election: string): string {
  return namespace + reservedKey('failing-leader', election);
}

/** Skips malformed records, because any client can write to the backend. */
export function parseFailingLeaders(records: readonly StoredRecord[]): FailingLeaderRecord[] {
  return records.flatMap(({ value }) => {
    const { name, holder, failures, error } = parseObject(value) ?? {};
    const isValid =
      typeof name === 'string' &&
      typeof holder === 'string' &&
      typeof failures === 'number' &&
      typeof error === 'string';
    return isValid ? [{ name, holder, failures, error }] : [];
  });
}
