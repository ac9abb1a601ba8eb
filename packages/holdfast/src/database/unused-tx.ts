/**
 * Warns when a callback never uses its `tx`. That usually means it wrote through the pool, where
 * nothing is fenced.
 */
import type { Database } from './database.ts';

const ADVICE = {
  lock: 'Only queries made through tx are protected. Pass tx to your queries and await them, set the `context` option, or use holdfast.follow. If you want a lock without a transaction, use holdfast.locks.withLock(name, callback).',
  commit:
    'Only writes made through tx commit exactly once, and anything else may run again after a crash. Pass tx to your queries and await them, or set the `context` option. To call an external API, use an effect.',
};
/** Warnings are capped because an application might define a schedule for every customer. */
const WARNINGS_MAX = 100;

interface UnusedTx {
  readonly kind: keyof typeof ADVICE;
  readonly name: string;
  readonly callback: unknown;
  /**
   * The job type or schedule that the callback belongs to. It also distinguishes schedules from
   * each other, since we wrap all of their callbacks in the same function.
   */
  readonly jobName?: string | undefined;
}

const warnedByGuard = new WeakMap<Database, Set<string>>();

/** Warns only once per callback, because some callbacks legitimately have nothing to write. */
export function warnOfUnusedTx(
  database: Database,
  { kind, name, callback, jobName }: UnusedTx,
): void {
  const warned = warnedByGuard.get(database) ?? new Set();
  // A closure is a new object in each call, but its source text stays the same.
  const key = `${kind} ${jobName} ${callback}`;
  if (warned.has(key) || warned.size >= WARNINGS_MAX) return;
  warnedByGuard.set(database, warned.add(key));
  const subject = jobName === undefined ? `"${name}"` : `"${name}" in "${jobName}"`;
  const text = `The callback for ${subject} didn't use its tx. ${ADVICE[kind]}`;
  database.log('warn', text, { name, isAboutUsage: true });
}
