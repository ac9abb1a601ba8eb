/** The SQL functions that protect a table. */

/** How long a change of a table's protection waits for running transactions, if the session has no `lock_timeout`. */
const TABLE_WAIT_MAX = '5s';

export const HINT_RENAMED: string =
  'If it was renamed, call holdfast_guard.unprotect, then holdfast_guard.protect with the new name.';

export const PROTECTION: string = `-- All later statements on a table wait behind this lock, so the wait for a running transaction is short.
create or replace function holdfast_guard.lock_table(relation regclass, mode text default 'access exclusive') returns void
language plpgsql set search_path = pg_catalog, pg_temp as $body$
declare
  is_unlimited boolean := current_setting('lock_timeout') = '0';
begin
  perform set_config('lock_timeout', '${TABLE_WAIT_MAX}', true) where is_unlimited;
  execute format('lock table %s in %s mode', relation, mode);
  perform set_config('lock_timeout', '0', true) where is_unlimited;
exception when lock_not_available then
  raise exception using errcode = 'lock_not_available',
    message = format('table %s is in use by another transaction: try again when that has ended', relation);
end
$body$;

-- The table and its partitions. pg_partition_tree would wait for a transaction that has locked one, such as "vacuum full".
create or replace function holdfast_guard.tables_of(relation regclass) returns setof regclass
language sql stable set search_path = pg_catalog, pg_temp as $body$
  with recursive tables (id) as (
    select relation::oid
    union select c.oid from tables t join pg_inherits i on i.inhparent = t.id
      join pg_class c on c.oid = i.inhrelid and c.relispartition
  ) select id::regclass from tables
$body$;

-- Declares the lock of a table, or of each row: 'orders/{id}', where id is a column.
--
-- Only triggers for rows run for a write through a parent table. They run after the other triggers, and so check the row
-- as it is stored. Partitions inherit them, also those that are created later. Triggers for statements refuse a
-- truncation, and a write that matches no row. They are created for the existing partitions.
create or replace function holdfast_guard.protect(relation regclass, lock text) returns void
language plpgsql set search_path = pg_catalog, pg_temp as $body$
declare
  parts text[] := regexp_match(lock, '^([^{}]*)\\{([^{}]+)\\}([^{}]*)$');
  tables regclass[];
  key_type regtype;
  check_row text;
  declared text;
  present text;
  part regclass;
  is_locked boolean := false;
begin
  if coalesce(lock, '') = '' then
    raise exception using errcode = 'HF004', message = format('name the lock that protects table %s', relation);
  end if;
  if (parts is null and lock ~ '[{}]') or lock ~ '[$][{]' then
    raise exception using errcode = 'HF004',
      message = format('%L does not name the lock of each row: write one column in braces, as in orders/{id}', lock);
  end if;
  loop
    select obj_description(t.oid, 'pg_trigger'), pg_get_triggerdef(t.oid) into declared, present
      from pg_trigger t where t.tgrelid = relation and t.tgname = 'holdfast_guard';
    if declared <> lock then
      raise exception using errcode = 'HF005',
        message = format('table %s is protected by the lock %L, not by %L', relation, declared, lock),
        hint = 'Call holdfast_guard.unprotect first, while no holder of either lock writes.';
    end if;
    select a.atttypid into key_type from pg_attribute a where a.attrelid = relation
      and a.attname = parts[2] and a.attnum > 0 and not a.attisdropped;
    if parts is not null and key_type is null then
      raise exception using errcode = '42703',
        message = format('table %s has no column %I', relation, parts[2]),
        hint = '${HINT_RENAMED}';
    end if;
    if exists (select from pg_attribute a where a.attrelid = relation and a.attname = parts[2] and a.attgenerated = 'v') then
      raise exception using errcode = 'HF004',
        message = format('triggers cannot read the virtual column %I: name a stored one', parts[2]);
    end if;
    check_row := case when parts is null then format('holdfast_guard.protect_statement(%L)', lock)
      else format('holdfast_guard.protect_row('''', %L, %L, %L, %L)', parts[1], parts[2], parts[3], key_type) end;
    tables := array(select holdfast_guard.tables_of(relation));
    -- Services call this at every start, while others use the table. So nothing is locked if nothing changes.
    if declared = lock and right(present, length(check_row)) = check_row
      and 2 * cardinality(tables) = (select count(*) from pg_trigger t
        where t.tgrelid = any (tables) and t.tgname in ('holdfast_guard', 'holdfast_guard_statement') and t.tgenabled = 'O')
    then
      return;
    end if;
    exit when is_locked;
    -- Several processes may do this at the same time when they start.
    perform holdfast_guard.lock_table(relation);
    is_locked := true;
  end loop;
  perform holdfast_guard.unprotect(relation);
  execute format('create constraint trigger holdfast_guard after insert or update or delete on %s for each row '
    'execute function %s', relation, check_row);
  execute format('comment on trigger holdfast_guard on %s is %L', relation, lock);
  foreach part in array tables loop
    execute format('create trigger holdfast_guard_statement before %s on %s for each statement '
      'execute function holdfast_guard.protect_statement(%L)',
      case when parts is null then 'insert or update or delete or truncate' else 'truncate' end,
      part, case when parts is null then lock else '' end);
  end loop;
end
$body$;

create or replace function holdfast_guard.unprotect(relation regclass) returns void
language plpgsql set search_path = pg_catalog, pg_temp as $body$
declare
  part regclass;
begin
  perform holdfast_guard.lock_table(relation);
  execute format('drop trigger if exists holdfast_guard on %s', relation);
  -- A partition that still has the trigger above was protected separately, and keeps its other trigger.
  for part in select t.tgrelid from pg_trigger t
      where t.tgname = 'holdfast_guard_statement'
        and t.tgrelid in (select holdfast_guard.tables_of(relation))
        and not exists (select from pg_trigger o where o.tgrelid = t.tgrelid
          and o.tgname = 'holdfast_guard') loop
    execute format('drop trigger holdfast_guard_statement on %s', part);
  end loop;
end
$body$;

`;
