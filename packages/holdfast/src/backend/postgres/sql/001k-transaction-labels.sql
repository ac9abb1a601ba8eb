-- Reads the labels that say who holds a transaction lock and what it's called. The client writes
-- them, and `postgres/transaction-label.ts` describes the format.

-- Decodes a label from one transaction's advisory lock keys. `cut_off` is the start of the name
-- that didn't fit, and it's null unless the label is full. Everything is null if the transaction
-- doesn't have a label for this backend.
create function holdfast.read_label(keys bigint[], out holder text, out names text[], out cut_off bytea)
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
  pieces bit(64)[] := array(select key::bit(64) from unnest(keys) key where key::bit(64)::bit(10) = B'1011010011' order by key);
  mask varbit := (select 'x' || string_agg(encode(sha512(convert_to(
      concat_ws(' ', backend_id, substring(pieces[1], 17)::bigint, block), 'UTF8')), 'hex'), '' order by block)
    from holdfast.meta, generate_series(0, 2) block)::varbit;
  rest bytea := '';
  texts text[] := '{}';
  zero_at int;
begin
  for piece in 1 .. least(cardinality(pieces) - 1, 32) loop
    -- A transaction that's ending releases its locks in no particular order.
    exit when substring(pieces[piece + 1], 11, 6)::int <> piece;
    rest := rest || substr(int8send((substring(pieces[piece + 1], 17) # substring(mask, 48 * piece - 47, 48))::bigint), 3);
  end loop;
  if substr(rest, 1, 4) is distinct from int4send(0) then return; end if;
  loop
    zero_at := position(decode('00', 'hex') in rest);
    exit when zero_at = 0;
    if zero_at > 1 then texts := texts || convert_from(substr(rest, 1, zero_at - 1), 'UTF8'); end if;
    rest := substr(rest, zero_at + 1);
  end loop;
  holder := texts[1];
  names := texts[2 :];
  if cardinality(pieces) > 32 then cut_off := rest; end if;
exception when character_not_in_repertoire then
  -- Any role can take advisory locks, so a malformed label mustn't make the whole read fail.
  return;
end $$;

-- Lists the transactions that have a label and hold a lock under the prefix. A name only counts if
-- its transaction really has the lock. If `names` may be incomplete, `unlisted` explains why.
create function holdfast.list_transactions(prefix text) returns table (holder jsonb, names text[], unlisted text)
language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
  held record;
  label record;
  others int;
begin
  for held in
    select pid, holdfast.transaction_id(pid, min(virtualtransaction)) as id,
      array_agg(key) filter (where objsubid = 1 and mode = 'ExclusiveLock') as lock_keys,
      array_agg(key) filter (where objsubid = 2 and mode = 'ShareLock') as label_keys
    from pg_locks, lateral (select classid::bigint << 32 | objid::bigint) l (key)
    where locktype = 'advisory' and granted and database = (select oid from pg_database where datname = current_database())
    group by pid
  loop
    continue when held.lock_keys is null or held.label_keys is null;
    label := holdfast.read_label(held.label_keys);
    continue when label.holder is null;
    names := array(select distinct name from unnest(label.names) name where holdfast.advisory_key(name) = any (held.lock_keys));
    -- All of a transaction's locks are in one namespace, so the start of any name is enough to place it.
    continue when not exists (select from unnest(names) name where starts_with(name, prefix))
      and position(convert_to(prefix, 'UTF8') in label.cut_off) is distinct from 1;
    holder := holdfast.transaction_holder(held.pid, held.id, label.holder);
    -- This is an upper bound, because it includes any advisory locks that the application took itself.
    others := cardinality(held.lock_keys) - cardinality(names);
    unlisted := case when label.cut_off is not null and others > 0 then format(
      '%s holds %s listed, because its transaction''s lock names are too long or too many', label.holder,
      case others when 1 then '1 lock that isn''t' else format('up to %s locks that aren''t', others) end) end;
    return next;
  end loop;
exception when insufficient_privilege then
  unlisted := format('transaction locks aren''t listed, because the role %s isn''t allowed to read pg_locks', current_user);
  return next;
end $$;
