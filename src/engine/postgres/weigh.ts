/**
 * Limits how much one writing transaction reads and deletes. Such a transaction holds the lock that all
 * writes and renewals need, and the database keeps running it after its caller has given up.
 */
import { isSingle } from '../../kv/model/range.ts';
import type { PlainOperation, TxnRequest } from '../../kv/model/transaction.ts';
import { flattenTxn } from '../../kv/model/txn-contents.ts';

/** Returning this much takes up to about two seconds on a busy machine. */
export const TXN_BYTES_MAX: number = 8 * 2 ** 20;
/** The bytes counted for each key in addition to its own size. */
const ROW_BYTES = 64;
/** This many values of the usual maximum size are within the limit. */
const UNWEIGHED_VALUES_MAX = 4;

/** Whether a transaction may exceed the limit. Most cannot, and need not be weighed. */
export function mayBeTooLarge(request: TxnRequest): boolean {
  const { operations } = flattenTxn(request);
  return operations.reduce((sum, one) => sum + valuesAtMost(one), 0) > UNWEIGHED_VALUES_MAX;
}

function valuesAtMost(one: PlainOperation): number {
  if (one.type === 'put') return one.prevKv || one.ignoreValue ? 1 : 0;
  if (one.type === 'delete') return isSingle(one) ? Number(one.prevKv === true) : Infinity;
  if (one.countOnly) return 0;
  if (isSingle(one)) return one.keysOnly ? 0 : 1;
  return one.limit !== undefined && one.limit > 0 ? one.limit : Infinity;
}

/** Sums the bytes of the rows of `source` that an operation selects. For a sorted range it assumes the largest rows. */
const sumOf = (source: string): string => `
      select least(sum(r.bytes), max(r.bytes)::numeric * most) into more from (
        select ${ROW_BYTES} + octet_length(h.key) + case when has_values then octet_length(h.value) else 0 end as bytes
        from (${source}) h
        limit case when jsonb_exists(op, 't') or jsonb_exists(op, 'd') or jsonb_exists(op, 'f') or most is null then ${TXN_BYTES_MAX / ROW_BYTES} else most end) r;`;

/** Estimates the bytes of the existing keys that a branch returns, copies or deletes. It does not load their values. */
export const weigh = (s: string): string => `
create or replace function ${s}.weigh_v4(ops jsonb) returns numeric
language plpgsql stable as $f$
declare op jsonb; total numeric := 0; more numeric; low bytea; high bytea; most bigint; has_values boolean;
begin
  for i in 0 .. jsonb_array_length(ops) - 1 loop
    op := ops->i;
    low := decode(op->>'k', 'hex'); high := coalesce(decode(op->>'e', 'hex'), low || decode('00', 'hex'));
    most := (op->>'n')::bigint;
    has_values := jsonb_exists(op, 'pk') or jsonb_exists(op, 'iv') or op->>'o' = 'r' and not jsonb_exists(op, 'ko');
    if op->>'o' = 't' then more := ${s}.weigh_v4(op->'ops');
    elsif jsonb_exists(op, 'co') then more := 0;
    elsif op->>'o' = 'r' and jsonb_exists(op, 'v') then${sumOf(`select * from (
          select distinct on (g.key) g.* from ${s}.log g
          where g.key >= low and g.key < high and g.revision <= (op->>'v')::bigint
          order by g.key, g.revision desc) v where not v.deleted`)}
    else${sumOf(`select * from ${s}.live l where l.key >= low and l.key < high order by l.key`)}
    end if;
    total := total + coalesce(more, 0);
    exit when total > ${TXN_BYTES_MAX};
  end loop;
  return total;
end $f$;`;
