-- The functions behind protectTable.

-- Rejects a write unless the transaction holds the lock. An empty lock name means that the write
-- would need every row's lock.
create function holdfast_guard.require_holder(lock text, relation regclass, mode text, bypass_roles text) returns text
language plpgsql security definer set search_path = pg_catalog, pg_temp as $body$
declare
  problem text;
begin
  -- We can't use current_user, because a cascading foreign key runs as the table's owner no matter
  -- which role triggered it.
  if holdfast_guard.is_holder(lock) or coalesce(nullif(current_setting('role'), 'none'), session_user) = any (bypass_roles::text[]) then
    return lock;
  end if;
  problem := case lock when '' then format('Table %s is protected by a separate lock for each row, so it can''t be truncated.', relation)
    else format('Table %s is protected by the lock %L, but this transaction isn''t fenced by that lock.', relation, lock) end;
  if mode = 'report' then
    raise warning using errcode = 'HF002', message = 'Holdfast would reject this write in enforce mode: ' || problem;
    return lock;
  end if;
  raise exception using errcode = 'HF002', message = problem,
    hint = format('Write through the transaction that withLock passes to its callback, or start your own transaction with '
      '"select holdfast_guard.fence(%L, TOKEN)". If the database generates the IDs, protect only updates and deletes.', lock);
end
$body$;

-- The trigger arguments are the mode, the bypass roles, and the lock. This also serves as the row
-- trigger when one lock covers the whole table.
create function holdfast_guard.protect_statement() returns trigger
language plpgsql set search_path = pg_catalog, pg_temp as $body$
begin
  perform holdfast_guard.require_holder(tg_argv[2], tg_relid, tg_argv[0], tg_argv[1]);
  return null;
end
$body$;

-- The trigger arguments are the mode, the bypass roles, the lock name's prefix, the column, the
-- lock name's suffix, and the column's type. The formatting settings are fixed so that a session
-- can't affect the lock name. Timestamps are formatted like JavaScript's toISOString.
create function holdfast_guard.protect_row() returns trigger
language plpgsql set search_path = pg_catalog, pg_temp set timezone = 'UTC' set datestyle = 'ISO, YMD'
  set intervalstyle = 'postgres' set extra_float_digits = 1 set bytea_output = 'hex' as $body$
declare
  contents jsonb[];
  content jsonb;
  key text;
  lock text;
  checked_lock text;
begin
  begin
    contents := array[to_jsonb(old), to_jsonb(new)];
  exception when others then
    -- Some rows can't be converted to jsonb. Converting just the column is only a fallback, because
    -- it's several times slower.
    execute format('select array[jsonb_build_object($3, ($1).%1$I), jsonb_build_object($3, ($2).%1$I)]',
      tg_argv[3]) into contents using old, new, tg_argv[3];
  end;
  -- An insert has no old row, and a delete has no new row.
  contents := case tg_op when 'INSERT' then contents[2:2] when 'DELETE' then contents[1:1] else contents end;
  foreach content in array contents loop
    if content -> tg_argv[3] is null then
      raise exception using errcode = '42703',
        message = format('Table %s has no column %I, which is needed to build each row''s lock name.',
          tg_relid::regclass, tg_argv[3]),
        hint = 'If it was renamed, call holdfast_guard.unprotect, then holdfast_guard.protect with the new name.';
    end if;
    key := content ->> tg_argv[3];
    -- Infinity and BC dates keep PostgreSQL's own format.
    if tg_argv[5] = 'timestamp with time zone' and key like '%+00:00' then
      key := to_char(key::timestamptz, 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"');
    end if;
    lock := tg_argv[2] || coalesce(key, '') || coalesce(tg_argv[4], '');
    if lock is distinct from checked_lock then
      checked_lock := holdfast_guard.require_holder(lock, tg_relid, tg_argv[0], tg_argv[1]);
    end if;
  end loop;
  return null;
end
$body$;

-- Locks a table with a short timeout, because every later statement on the table queues behind us
-- while we wait.
create function holdfast_guard.lock_table(relation regclass) returns void
language plpgsql set search_path = pg_catalog, pg_temp as $body$
declare
  is_unlimited boolean := current_setting('lock_timeout') = '0';
begin
  perform set_config('lock_timeout', '5s', true) where is_unlimited;
  execute format('lock table %s', relation);
  perform set_config('lock_timeout', '0', true) where is_unlimited;
exception when lock_not_available then
  raise exception using errcode = 'lock_not_available',
    message = format('Table %s is in use by another transaction. Try again once that transaction finishes.', relation);
end
$body$;

-- Lists a table and its partitions. We avoid pg_partition_tree because it waits if a partition is
-- locked, as it is during "vacuum full".
create function holdfast_guard.tables_of(relation regclass) returns setof regclass
language sql stable set search_path = pg_catalog, pg_temp as $body$
  with recursive tables (id) as (
    select relation::oid
    union select c.oid from tables t join pg_inherits i on i.inhparent = t.id
      join pg_class c on c.oid = i.inhrelid and c.relispartition
  ) select id::regclass from tables
$body$;

-- Protects a table with one lock, or with one lock per row, as in 'orders/{id}', where id is a
-- column.
--
-- We need row triggers because they're the only ones that fire for a write through a parent table.
-- They run after other triggers, so they check the row as it's stored, and all partitions inherit
-- them, including future ones. Statement triggers catch truncation and writes that match no rows.
-- They're only created on existing partitions.
create function holdfast_guard.protect(
  relation regclass, lock text, operations text[] default '{insert,update,delete}', bypass_roles text[] default '{}',
  mode text default 'enforce'
) returns void
language plpgsql set search_path = pg_catalog, pg_temp as $body$
declare
  parts text[] := regexp_match(lock, '^([^{}]*)\{([^{}]+)\}([^{}]*)$');
  tables regclass[];
  key_type regtype;
  check_row text;
  row_events text := (select string_agg(distinct one, ' or ' order by one) from unnest(operations) one);
  statement_events text := concat_ws(' or ', case when parts is null then row_events end,
    case when 'delete' = any (operations) then 'truncate' end);
  wanted jsonb;
  declared jsonb;
  part regclass;
  is_locked boolean := false;
begin
  if coalesce(lock, '') = '' then
    raise exception using errcode = 'HF004', message = format('A lock name is required to protect table %s.', relation);
  end if;
  if (parts is null and lock ~ '[{}]') or lock ~ '[$][{]' then
    raise exception using errcode = 'HF004',
      message = format('%L isn''t a valid pattern for per-row locks. Put exactly one column name in braces, as in orders/{id}.', lock);
  end if;
  if (cardinality(operations) > 0 and operations <@ '{insert,update,delete}') is not true then
    raise exception using errcode = 'HF004', message = format('The operations to protect must be one or more of insert, update, and delete, but got %s.', operations);
  end if;
  if (mode in ('enforce', 'report')) is not true then
    raise exception using errcode = 'HF004', message = format('mode must be "enforce" or "report", but got %s.', mode);
  end if;
  -- The cast fails if a role doesn't exist.
  perform quote_ident(role)::regrole from unnest(bypass_roles) role;
  loop
    select obj_description(t.oid, 'pg_trigger')::jsonb into declared
      from pg_trigger t where t.tgrelid = relation and t.tgname = 'holdfast_guard';
    if declared ->> 'lock' <> lock then
      raise exception using errcode = 'HF006',
        message = format('Table %s is already protected by the lock %L, so it can''t be protected by %L.', relation, declared ->> 'lock', lock),
        hint = 'Call holdfast_guard.unprotect first, at a time when no holder of either lock is writing.';
    end if;
    select a.atttypid into key_type from pg_attribute a where a.attrelid = relation
      and a.attname = parts[2] and a.attnum > 0 and not a.attisdropped;
    if parts is not null and key_type is null then
      raise exception using errcode = '42703',
        message = format('Table %s has no column %I.', relation, parts[2]),
        hint = 'If it was renamed, call holdfast_guard.unprotect, then holdfast_guard.protect with the new name.';
    end if;
    if exists (select from pg_attribute a where a.attrelid = relation and a.attname = parts[2] and a.attgenerated = 'v') then
      raise exception using errcode = 'HF004',
        message = format('Triggers can''t read the virtual column %I. Use a stored column instead.', parts[2]);
    end if;
    check_row := case when parts is null then format('protect_statement(%L, %L, %L)', mode, bypass_roles, lock)
      else format('protect_row(%L, %L, %L, %L, %L, %L)', mode, bypass_roles, parts[1], parts[2], parts[3], key_type) end;
    wanted := jsonb_build_object('lock', lock, 'on', row_events, 'check', check_row);
    tables := array(select holdfast_guard.tables_of(relation));
    -- Services call this on every startup while the table is in use, so don't lock it unless
    -- something has to change.
    if declared = wanted
      and (1 + (statement_events <> '')::integer) * cardinality(tables) = (select count(*) from pg_trigger t
        where t.tgrelid = any (tables) and t.tgname in ('holdfast_guard', 'holdfast_guard_statement') and t.tgenabled = 'O')
    then
      return;
    end if;
    exit when is_locked;
    -- Lock the table and check again, because several processes may be starting at once.
    perform holdfast_guard.lock_table(relation);
    is_locked := true;
  end loop;
  perform holdfast_guard.unprotect(relation);
  execute format('create constraint trigger holdfast_guard after %s on %s for each row '
    'execute function holdfast_guard.%s', row_events, relation, check_row);
  execute format('comment on trigger holdfast_guard on %s is %L', relation, wanted);
  foreach part in array tables loop
    exit when statement_events = '';
    execute format('create trigger holdfast_guard_statement before %s on %s for each statement '
      'execute function holdfast_guard.protect_statement(%L, %L, %L)',
      statement_events, part, mode, bypass_roles, case when parts is null then lock else '' end);
  end loop;
end
$body$;

create function holdfast_guard.unprotect(relation regclass) returns void
language plpgsql set search_path = pg_catalog, pg_temp as $body$
declare
  part regclass;
begin
  perform holdfast_guard.lock_table(relation);
  if exists (select from pg_trigger t where t.tgrelid = relation and t.tgname = 'holdfast_guard') then
    execute format('drop trigger holdfast_guard on %s', relation);
  end if;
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
