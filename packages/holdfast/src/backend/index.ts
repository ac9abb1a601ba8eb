/**
 * `holdfast/backend`: the lock backend contract, plus helpers for implementing your own. Test your
 * implementation with `backendSuite` from `holdfast/testing/suites`.
 */
export { systemClock, systemRandom } from '../base/node/system.ts';
export type { Random } from '../base/random.ts';
export { compareText } from '../base/text.ts';
export { parseDuration } from '../model/duration.ts';
export { abortError, backendClosed, invalidArgument, withOutcome } from '../model/errors.ts';
export {
  type Backend,
  type BackendLocation,
  type Batch,
  type Change,
  type EpochRequest,
  type ExactQuery,
  type Hold,
  type Identity,
  isTransient,
  LIMITS,
  type LockRequest,
  type LockRequestId,
  type Mode,
  type Notice,
  type OnRetry,
  type OpenedSession,
  type Operation,
  type Origin,
  type Page,
  type PrefixQuery,
  type Properties,
  type Query,
  type Queue,
  type RecordUpdate,
  type RequestOperation,
  type Result,
  type SessionId,
  type SessionRequest,
  type Status,
  type StoredRecord,
  sessionEnded,
  type WriteOperation,
} from './contract.ts';
export { Mailbox } from './mailbox.ts';
export { readPages } from './pages.ts';
