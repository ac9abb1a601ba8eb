/** The form for breaking a lock, which forcibly takes it away from its holder. */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import type { LockRequest, Queue } from '../../../holdfast/src/backend/contract.ts';
import { displayToken, requesterName } from '../../../holdfast/src/client/report/describe-queue.ts';
import { useAction } from '../actions.tsx';
import { act } from '../api.ts';

export function BreakLock({ name, holders }: Omit<Queue, 'waiters'>): JSX.Element {
  // Remember the holders from when the form opened. If the lock changes hands while the user is
  // typing, we must not take it from the new holder.
  const offered = useSignal<readonly LockRequest[]>([]);
  const [outcome, start] = useAction();
  const offer = (lockRequests: readonly LockRequest[]): void => {
    offered.value = lockRequests;
  };
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const fields = new FormData(event.target as HTMLFormElement);
    const { token, generation } = offered.value[Number(fields.get('holder'))]!;
    const query = {
      name,
      token: `${token}`,
      generation: `${generation}`,
      reason: `${fields.get('reason')}`,
    };
    offer([]);
    void start(async () =>
      (await act('break', query))
        ? 'The lock was taken from its holder.'
        : 'That holder no longer had the lock, so nothing changed.',
    );
  };
  if (offered.value.length === 0) {
    return (
      <div class="tools">
        <button type="button" disabled={holders.length === 0} onClick={() => offer(holders)}>
          Break the lock…
        </button>
        <output>{outcome}</output>
      </div>
    );
  }
  return (
    <form class="tools notice" onSubmit={submit}>
      <select name="holder" aria-label="Holder">
        {offered.value.map((lockRequest, at) => (
          <option key={lockRequest.token} value={at}>
            {requesterName(lockRequest)}, token {displayToken(lockRequest)}
          </option>
        ))}
      </select>
      <label>
        Reason <input name="reason" required maxLength={200} />
      </label>
      <button type="submit" class="rejected">
        Break
      </button>
      <button type="button" onClick={() => offer([])}>
        Cancel
      </button>
      <span>
        The holder may keep running for a moment. Only a guard is sure to stop its writes.
      </span>
    </form>
  );
}
