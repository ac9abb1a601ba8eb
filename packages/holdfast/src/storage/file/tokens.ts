/**
 * The file layer doesn't interpret a table's records, but it has to keep fencing tokens increasing
 * when a store is restored or copied. The directory backend provides these two functions for that.
 */
import type { Token } from '../../model/token.ts';
import type { Table, TableReader } from '../table.ts';

export interface StoredTokens {
  /** Returns the highest token, or `undefined` if the table is new. */
  readLast(table: TableReader): Token | undefined;
  /**
   * Starts a new epoch in a restored or copied table, so that existing sessions can't be renewed.
   * Future tokens will be higher than `known`, the table's own tokens, and the returned token.
   */
  beginEpoch(table: Table, known: Token, wallMs: number): Token;
}
