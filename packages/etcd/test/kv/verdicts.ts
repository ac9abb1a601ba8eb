/** Rules for `FaultyKv`, and the verdicts that they return for a call. */

import type { Message } from '../../../holdfast/src/testing/backend-wrapper.ts';
import type {
  CallNumbers,
  Rule as RuleFor,
  Verdict,
} from '../../../holdfast/src/testing/verdicts.ts';
import type { LeaseGrantRequest } from '../../src/kv/model/lease.ts';
import type {
  LeaseId,
  RangeRequest,
  Revision,
  TxnRequest,
} from '../../src/kv/model/transaction.ts';
import type { WatchRequest } from '../../src/kv/model/watch/watch.ts';

export {
  delay,
  delayResponse,
  dropRequest,
  dropResponse,
  duplicate,
  failWith,
  onCall,
  sometimes,
  type Verdict,
} from '../../../holdfast/src/testing/verdicts.ts';

/** The methods of a store, and what each is called with. */
export interface Requests {
  readonly range: RangeRequest;
  readonly txn: TxnRequest;
  readonly watch: WatchRequest;
  readonly grantLease: LeaseGrantRequest;
  readonly keepAlive: LeaseId;
  readonly revokeLease: LeaseId;
  readonly leaseInfo: LeaseId;
  readonly compact: Revision;
  readonly raiseEpoch: number;
  readonly status: undefined;
}

export type KvMethod = keyof Requests;

type Call = Message<Requests> & CallNumbers;
export type Rule = RuleFor<Call>;

/** A rule for all calls of one method, or for the nth only. */
export function onMethod(method: KvMethod, verdict: Verdict, nth?: number): Rule {
  return (call) =>
    call.method === method && (nth === undefined || call.nth === nth) ? verdict : undefined;
}
