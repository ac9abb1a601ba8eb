/**
 * Combines all clients' summaries into a grant rate and a mean wait for each lock. It never
 * compares timestamps, because the clients' clocks may differ.
 */

import type { StoredRecord } from '../../backend/contract.ts';
import { parseObject } from '../../base/text.ts';
import { REPORTED_MAX, type Summary, type Waits } from '../../client/report/summaries.ts';
import type { Contention } from './findings.ts';

/**
 * Returns the most contended lock first. Any client can write these records, so malformed ones are
 * ignored.
 */
export function addUpSummaries(records: readonly StoredRecord[]): Contention[] {
  // All sums are per second.
  const sums = new Map<string, Waits>();
  for (const { value } of records) {
    const summary = Object(parseObject(value)) as Summary;
    const perSecond = isPositive(summary.durationMs) ? 1_000 / summary.durationMs : 0;
    if (!isPositive(perSecond) || !Array.isArray(summary.waits)) continue;
    for (const waits of summary.waits.slice(0, REPORTED_MAX)) {
      const { name, count, totalMs } = Object(waits) as Waits;
      if (typeof name !== 'string' || !isPositive(count) || !isPositive(totalMs)) continue;
      const sum = sums.get(name) ?? { name, count: 0, totalMs: 0 };
      sum.count += perSecond * count;
      sum.totalMs += perSecond * totalMs;
      sums.set(name, sum);
    }
  }
  return [...sums.values()]
    .sort((a, b) => b.totalMs - a.totalMs)
    .map(({ name, count, totalMs }) => ({
      name,
      grantsPerSecond: count,
      meanWaitMs: totalMs / count,
    }));
}

function isPositive(value: number): boolean {
  return Number.isFinite(value) && value > 0;
}
