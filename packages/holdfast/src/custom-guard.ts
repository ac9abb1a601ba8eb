/**
 * `holdfast/guard/custom`: the building blocks for writing your own guard. See
 * docs/guides/write-your-own.md.
 */

export type { DatabaseAdapter, TransactionScope } from './database/adapter/contract.ts';
export { createHoldfast } from './database/adapter/holdfast.ts';
export { rejectTransactionControl } from './database/postgres/transaction-control.ts';
export {
  type Gate,
  type GateFenceOptions,
  type GateHandle,
  type GateOptions,
  openGate,
} from './guard/gate/gate.ts';
export {
  guardResource,
  type MarkCheck,
  type MarkChecks,
  type Resource,
  type ResourceGuard,
  type ResourceScope,
} from './guard/resource/guard.ts';
