/** What the adapters of MySQL, SQLite and MongoDB can do beyond the public contract. */

import type { LockGrant } from '../../guard/grants/verified-grant.ts';
import type { Store } from '../../jobs/store/contract.ts';
import type { Statement } from '../../jobs/store/statements.ts';
import type { CallbackHooks } from '../callback-hooks.ts';
import type { Dialect, Text } from '../dialect.ts';
import type { TokenCheck } from '../transaction.ts';
import type { DatabaseAdapter, TransactionScope } from './contract.ts';

export interface BuiltInAdapter<Tx>
  extends Omit<DatabaseAdapter<Tx>, 'transaction'>,
    Partial<Pick<Dialect, 'tracksChanges' | 'outside' | 'close' | 'checkCallback'>> {
  /** Whether a newer holder ends the transactions of older ones. Work under a received grant may then be slow, too. */
  readonly evicts?: boolean;
  transaction(
    body: (tx: Tx, hooks?: CallbackHooks) => Promise<void>,
    scope: BuiltInScope,
  ): Promise<unknown>;
  /** Locks the marks of an admission in this order, and returns their texts by key. It replaces `lockMark`. */
  lockMarks?(
    tx: Tx,
    marks: readonly WantedMark[],
    graceMs: number,
  ): Promise<ReadonlyMap<string, Text>>;
  /** The tables for jobs. */
  readonly store?: Store;
  /** Runs a statement on those tables, within a transaction of the guard. */
  runOnTables?(tx: Tx, statement: Statement): Promise<unknown>;
  /** Whether one of the transaction's statements is running. */
  isBusy?(tx: Tx): boolean;
  /** Asks on another connection whether the transaction still exists. If not, its statements fail. */
  checkConnection?(tx: Tx): Promise<void>;
  /** Stores texts under keys that this transaction has locked. */
  saveMarks?(tx: Tx, texts: ReadonlyMap<string, string>): Promise<unknown>;
}

interface BuiltInScope extends TransactionScope, Pick<TokenCheck, 'grants' | 'graceMs'> {}

export interface WantedMark {
  readonly key: string;
  readonly grant: LockGrant;
  /** The text to store while the key is being locked. */
  readonly raised?: string | undefined;
}
