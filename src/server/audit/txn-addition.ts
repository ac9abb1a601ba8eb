/** Comparisons and writes that are added to a transaction, so that both commit atomically. */
import type { AuditAct } from '../../model/audit/entry.ts';
import type { Compare, Operation } from '../../model/transaction.ts';

export interface TxnAddition {
  readonly compare: readonly Compare[];
  readonly success: readonly Operation[];
}

/**
 * Called again for each attempt, because the log may have grown in between. `more` holds the
 * details that are known only at the attempt.
 */
export type MakeTxnAddition = (more?: Partial<AuditAct>) => Promise<TxnAddition>;

export const NO_ADDITION: MakeTxnAddition = async () => ({ compare: [], success: [] });
