/** What several bridges do around the work. */
import { controlError } from '../../guard/contract.ts';
import type { CallbackHooks } from '../callback-hooks.ts';
import type { Transact } from './bridge.ts';

interface Subscribed extends Pick<CallbackHooks, 'around'> {
  notify(moment: 'Before' | 'After', step: 'Start' | 'Commit' | 'Rollback'): Promise<unknown>;
}

/** Tells the subscribers of an ORM about a transaction with work. What they write before the commit is a part of the work. */
export async function transactWithEvents(
  tx: object,
  transact: Transact,
  { notify, around = (callback) => callback() }: Subscribed,
): Promise<void> {
  let hasStarted = false;
  try {
    await transact(tx, {
      async around(callback) {
        hasStarted = true;
        await notify('Before', 'Start');
        await notify('After', 'Start');
        const result = await around(callback);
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

/** Fails work that has called `commit` or `rollback` of a library which may hide that the guard has refused it. */
export function forbidEnd(hasTriedToEnd: () => unknown, hooks: CallbackHooks = {}): CallbackHooks {
  return {
    ...hooks,
    async around(callback) {
      const result = await (hooks.around?.(callback) ?? callback());
      if (hasTriedToEnd()) throw controlError('commit or rollback');
      return result;
    },
  };
}
