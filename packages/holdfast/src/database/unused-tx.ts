/** Warns of work that has sent nothing through its `tx`. It has probably written through the pool, which nothing fences. */
import type { Database } from './database.ts';

/** Some work rightly has nothing to write, so a guard gives each warning only once. */
const WARNINGS = {
  lock: {
    advice:
      'Only what it writes through tx is protected: pass tx on, set the option context, or use db.follow. For a lock without a transaction, use db.client.lock(name).run(work)',
    givenBy: new WeakSet<Database>(),
  },
  commit: {
    advice:
      'Only what it writes through tx commits once, and anything else may be repeated after a crash: pass tx on, or set the option context. For a call to the outside, use an effect',
    givenBy: new WeakSet<Database>(),
  },
};

export function warnOfUnusedTx(
  database: Database,
  kind: keyof typeof WARNINGS,
  name: string,
): void {
  const { advice, givenBy } = WARNINGS[kind];
  if (givenBy.has(database)) return;
  givenBy.add(database);
  const text = `the work of "${name}" has not used its tx. ${advice}`;
  database.log('warn', text, { name, isAboutUsage: true });
}
