/** Tells the subscribers of an ORM about a transaction with work. */
import type { WorkHooks } from '../work-hooks.ts';
import type { Transact } from './bridge.ts';

interface Subscribed extends Pick<WorkHooks, 'around' | 'refresh'> {
  notify(moment: 'Before' | 'After', step: 'Start' | 'Commit' | 'Rollback'): Promise<unknown>;
}

/** What subscribers write before the commit is a part of the work. */
export async function transactWithEvents(
  tx: object,
  transact: Transact,
  { notify, around = (work) => work(), ...hooks }: Subscribed,
): Promise<void> {
  let hasStarted = false;
  try {
    await transact(tx, {
      ...hooks,
      async around(work) {
        hasStarted = true;
        await notify('Before', 'Start');
        await notify('After', 'Start');
        const result = await around(work);
        await notify('Before', 'Commit');
        return result;
      },
      afterCommit: () => notify('After', 'Commit'),
    });
  } catch (error) {
    // The caller needs the reason for the rollback, not the error of a subscriber.
    if (hasStarted)
      await notify('Before', 'Rollback')
        .then(() => notify('After', 'Rollback'))
        .catch(() => {});
    throw error;
  }
}
