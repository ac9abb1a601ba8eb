/** What an ORM does around the work in its own transactions: it sets an async context, flushes, and calls subscribers. */

interface WorkHooks {
  /** Runs the work, after the guard has fenced and before it commits. */
  around<T>(work: () => Promise<T>): Promise<T>;
  /** Reloads what the ORM has cached. */
  refresh?(): Promise<void>;
}

/** By the ORM's transaction object. */
export const workHooks = new WeakMap<object, WorkHooks>();

export function runWork<T>(tx: object, work: () => Promise<T>): Promise<T> {
  return workHooks.get(tx)?.around(work) ?? work();
}

/** After a further lock has joined a transaction, entities that were loaded without that lock may be out of date. */
export async function refreshEntities(tx: object): Promise<void> {
  await workHooks.get(tx)?.refresh?.();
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
  let hasStarted = false;
  workHooks.set(tx, {
    ...hooks,
    async around(work) {
      hasStarted = true;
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
    if (hasStarted)
      await notify('Before', 'Rollback')
        .then(() => notify('After', 'Rollback'))
        .catch(() => {});
    throw error;
  }
  if (hasStarted) await notify('After', 'Commit');
}
