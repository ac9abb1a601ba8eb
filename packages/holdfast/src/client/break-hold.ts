/** Forcibly takes a lock away from one of its holders. */
import type { Hold } from '../backend/contract.ts';
import { checkText } from '../model/names.ts';
import type { ClientContext } from './context.ts';
import { applyOnce } from './write.ts';

const NOTE_LENGTH_MAX = 500;

export interface BreakRequest extends Hold {
  readonly reason: string;
  readonly by?: string | undefined;
}

/** Returns false if that holder no longer has the lock. `name` includes the namespace. */
export async function breakHold(
  context: ClientContext,
  { name, token, generation, reason, by = context.identity.holder }: BreakRequest,
  signal: AbortSignal,
): Promise<boolean> {
  const text = `forced release by ${by}: ${reason}`.slice(0, NOTE_LENGTH_MAX).toWellFormed();
  const hold = { name, token, generation };
  const note = checkText(text, 'reason');
  return (await applyOnce(context, { type: 'break', hold, note }, signal)).type === 'done';
}
