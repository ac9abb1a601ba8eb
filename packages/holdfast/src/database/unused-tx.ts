/** Warns of work that has sent nothing through its `tx`. It has probably written through the pool, which nothing fences. */
import type { Database } from './database.ts';

const ADVICE = {
  lock: 'Only what it writes through tx is protected: pass tx on, set the option context, or use holdfast.follow. For a lock without a transaction, use holdfast.locks.withLock(name, callback)',
  commit:
    'Only what it writes through tx commits once, and anything else may be repeated after a crash: pass tx on, or set the option context. For a call to the outside, use an effect',
};
/** A program may define a schedule for each of its customers. */
const WARNINGS_MAX = 100;

interface UnusedTx {
  readonly kind: keyof typeof ADVICE;
  readonly name: string;
  readonly callback: unknown;
  /** Tells schedules apart, whose callbacks all run within the same function of ours. */
  readonly jobName?: string | undefined;
}

const warnedByGuard = new WeakMap<Database, Set<string>>();

/** Some work rightly has nothing to write, so each callback gets only one warning. */
export function warnOfUnusedTx(
  database: Database,
  { kind, name, callback, jobName }: UnusedTx,
): void {
  const warned = warnedByGuard.get(database) ?? new Set();
  // A closure is a new object in each call, but its source text stays the same.
  const key = `${kind} ${jobName} ${callback}`;
  if (warned.has(key) || warned.size >= WARNINGS_MAX) return;
  warnedByGuard.set(database, warned.add(key));
  const text = `the work of "${name}" has not used its tx. ${ADVICE[kind]}`;
  database.log('warn', text, { name, isAboutUsage: true });
}
