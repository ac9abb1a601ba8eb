/** Callback hooks that several bridges share. */
import { controlError } from '../../guard/contract.ts';
import type { CallbackHooks } from '../callback-hooks.ts';
import type { Transact } from './bridge.ts';

interface Subscribed extends Pick<CallbackHooks, 'around'> {
  notify(moment: 'Before' | 'After', step: 'Start' | 'Commit' | 'Rollback'): Promise<unknown>;
}

/**
 * Notifies an ORM's subscribers about a transaction that runs a user callback. Anything they write
 * before the commit is treated as part of the callback.
 */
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
    // Ignore subscribers' errors, so that the caller sees why the transaction rolled back.
    if (hasStarted)
      await notify('Before', 'Rollback')
        .then(() => notify('After', 'Rollback'))
        .catch(() => {});
    throw error;
  }
}

/**
 * Fails a callback that tried to `commit` or `rollback`. The guard rejects those statements, but
 * some libraries swallow the error.
 */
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
