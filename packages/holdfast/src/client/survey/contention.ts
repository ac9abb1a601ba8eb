/** Adds up the summaries of all clients to the rate and the mean wait of each lock. */
import { parseObject } from '../../base/text.ts';
import type { StoredRecord } from '../../engine/contract.ts';
import { REPORTED_MAX, SUMMARY_EVERY_MS, type Summary, type Waits } from '../report/summaries.ts';
import type { Contention } from './findings.ts';

/** Any client may have written the records, so damaged ones are left out. The lock with the most waiting comes first. */
export function addUpSummaries(records: readonly StoredRecord[], nowMs: number): Contention[] {
  const sums = new Map<string, Waits>();
  for (const { value } of records) {
    const summary = Object(parseObject(value)) as Summary;
    const share = shareInWindow(summary, nowMs);
    if (!isPositive(share) || !Array.isArray(summary.waits)) continue;
    for (const waits of summary.waits.slice(0, REPORTED_MAX)) {
      const { name, count, totalMs } = Object(waits) as Waits;
      if (typeof name !== 'string' || !isPositive(count) || !isPositive(totalMs)) continue;
      const sum = sums.get(name) ?? { name, count: 0, totalMs: 0 };
      sum.count += share * count;
      sum.totalMs += share * totalMs;
      sums.set(name, sum);
    }
  }
  return [...sums.values()]
    .sort((a, b) => b.totalMs - a.totalMs)
    .map(({ name, count, totalMs }) => ({
      name,
      grantsPerSecond: (count * 1_000) / SUMMARY_EVERY_MS,
      meanWaitMs: totalMs / count,
    }));
}

/**
 * The part of a summary's interval that lies in the window. Each client has intervals of its own, so the window is the
 * newest period of `SUMMARY_EVERY_MS` for which all clients have reported.
 */
function shareInWindow({ fromMs, untilMs }: Summary, nowMs: number): number {
  if (!isPositive(untilMs) || !Number.isFinite(fromMs) || untilMs <= fromMs) return 0;
  const endMs = nowMs - SUMMARY_EVERY_MS;
  const overlapMs = Math.min(untilMs, endMs) - Math.max(fromMs, endMs - SUMMARY_EVERY_MS);
  return overlapMs / (untilMs - fromMs);
}

function isPositive(value: number): boolean {
  return Number.isFinite(value) && value > 0;
}
