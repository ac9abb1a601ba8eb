/** What an ORM does around the work in its own transactions: it sets an async context, flushes, and calls subscribers. */
import { afterCommit } from '../after-commit.ts';

interface WorkHooks {
  /** Runs the work, after the guard has fenced and before it commits. */
  around<T>(work: () => Promise<T>): Promise<T>;
  /** Reloads what the ORM has cached. */
  refresh?(): Promise<void>;
}

/** By the ORM's transaction object. */
export const workHooks = new WeakMap<object, WorkHooks>();

const started = new WeakSet<object>();

/** A second call is that of a joined lock. Entities that were loaded without that lock may be out of date. */
export function runWork<T>(tx: object, work: () => Promise<T>): Promise<T> {
  const hooks = workHooks.get(tx);
  if (!hooks) return work();
  if (started.has(tx)) return hooks.refresh?.().then(work) ?? work();
  started.add(tx);
  return hooks.around(work);
}

interface Subscribed extends Partial<WorkHooks> {
  notify(moment: 'Before' | 'After', step: 'Start' | 'Commit' | 'Rollback'): Promise<unknown>;
}

/** Tells an ORM's subscribers about a transaction with work. What they write before the commit is a part of the work. */
export async function transactWithEvents(
  tx: object,
  transact: (tx: object) => Promise<void>,
  { notify, around = (work) => work(), ...hooks }: Subscribed,
): Promise<void> {
  workHooks.set(tx, {
    ...hooks,
    async around(work) {
      await notify('Before', 'Start');
      await notify('After', 'Start');
      const result = await around(work);
      await notify('Before', 'Commit');
      return result;
    },
  });
  try {
    await transact(tx);
  } catch (error) {
    // The caller needs the reason for the rollback, not the error of a subscriber.
    if (started.has(tx))
      await notify('Before', 'Rollback')
        .then(() => notify('After', 'Rollback'))
        .catch(() => {});
    throw error;
  }
  afterCommit.set(tx, () => notify('After', 'Commit'));
}
