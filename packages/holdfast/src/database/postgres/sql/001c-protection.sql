-- The functions that protect a table.

-- Refuses a write unless the transaction has shown a grant of the lock. The lock '' stands for those of all rows.
create function holdfast_guard.require_pass(lock text, relation regclass, mode text, bypass_roles text) returns text
language plpgsql security definer set search_path = pg_catalog, pg_temp as $body$
declare
  problem text;
begin
  -- Not current_user: a cascading foreign key runs as the owner of the table, whichever role has caused it.
  if holdfast_guard.is_holder(lock) or coalesce(nullif(current_setting('role'), 'none'), session_user) = any (bypass_roles::text[]) then
    return lock;
  end if;
  problem := case lock when '' then format('table %s is protected row by row and cannot be truncated', relation)
    else format('table %s is protected by the lock %L, and this transaction has shown no grant of it', relation, lock) end;
  if mode = 'report' then
    raise warning using errcode = 'HF002', message = 'holdfast would refuse: ' || problem;
    return lock;
  end if;
  raise exception using errcode = 'HF002', message = problem,
    hint = format('Write through the transaction that withLock passes to its work, or begin yours with '
      '"select holdfast_guard.fence(%L, TOKEN)". If the database generates the ids, protect only updates and deletes.', lock);
end
$body$;

-- The arguments are the mode, the roles that bypass, and the lock. Also used for the rows of a table with one lock.
create function holdfast_guard.protect_statement() returns trigger
language plpgsql set search_path = pg_catalog, pg_temp as $body$
begin
  perform holdfast_guard.require_pass(tg_argv[2], tg_relid, tg_argv[0], tg_argv[1]);
  return null;
end
$body$;

-- The arguments are the mode, the roles that bypass, the part of the lock's name before the column, the column, the part
-- behind it, and the type of the column.
-- The settings of the session must not change the name. A time has the format of toISOString in JavaScript.
create function holdfast_guard.protect_row() returns trigger
language plpgsql set search_path = pg_catalog, pg_temp set timezone = 'UTC' set datestyle = 'ISO, YMD'
  set intervalstyle = 'postgres' set extra_float_digits = 1 set bytea_output = 'hex' as $body$
declare
  contents jsonb[];
  content jsonb;
  key text;
  lock text;
  passed text;
begin
  begin
    contents := array[to_jsonb(old), to_jsonb(new)];
  exception when others then
    -- Some rows cannot be converted to jsonb. Converting only the column takes several times as long.
    execute format('select array[jsonb_build_object($3, ($1).%1$I), jsonb_build_object($3, ($2).%1$I)]',
      tg_argv[3]) into contents using old, new, tg_argv[3];
  end;
  -- An insert has no old row, and a delete no new one.
  contents := case tg_op when 'INSERT' then contents[2:2] when 'DELETE' then contents[1:1] else contents end;
  foreach content in array contents loop
    if content -> tg_argv[3] is null then
      raise exception using errcode = '42703',
        message = format('table %s has no column %I, which names the lock of each row',
          tg_relid::regclass, tg_argv[3]),
        hint = 'If it was renamed, call holdfast_guard.unprotect, then holdfast_guard.protect with the new name.';
    end if;
    key := content ->> tg_argv[3];
    -- Infinity and years BC remain as PostgreSQL writes them.
    if tg_argv[5] = 'timestamp with time zone' and key like '%+00:00' then
      key := to_char(key::timestamptz, 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"');
    end if;
    lock := tg_argv[2] || coalesce(key, '') || coalesce(tg_argv[4], '');
    if lock is distinct from passed then
      passed := holdfast_guard.require_pass(lock, tg_relid, tg_argv[0], tg_argv[1]);
    end if;
  end loop;
  return null;
end
$body$;

-- All later statements on a table wait behind this lock, so the wait for a running transaction is short.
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
    message = format('table %s is in use by another transaction: try again when that has ended', relation);
end
$body$;

-- The table and its partitions. pg_partition_tree would wait for a transaction that has locked one, such as "vacuum full".
create function holdfast_guard.tables_of(relation regclass) returns setof regclass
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
    raise exception using errcode = 'HF004', message = format('name the lock that protects table %s', relation);
  end if;
  if (parts is null and lock ~ '[{}]') or lock ~ '[$][{]' then
    raise exception using errcode = 'HF004',
      message = format('%L does not name the lock of each row: write one column in braces, as in orders/{id}', lock);
  end if;
  if (cardinality(operations) > 0 and operations <@ '{insert,update,delete}') is not true then
    raise exception using errcode = 'HF004', message = format('expected some of insert, update and delete, got %s', operations);
  end if;
  if (mode in ('enforce', 'report')) is not true then
    raise exception using errcode = 'HF004', message = format('mode: expected enforce or report, got %s', mode);
  end if;
  -- Fails for a role that does not exist.
  perform quote_ident(role)::regrole from unnest(bypass_roles) role;
  loop
    select obj_description(t.oid, 'pg_trigger')::jsonb into declared
      from pg_trigger t where t.tgrelid = relation and t.tgname = 'holdfast_guard';
    if declared ->> 'lock' <> lock then
      raise exception using errcode = 'HF006',
        message = format('table %s is protected by the lock %L, not by %L', relation, declared ->> 'lock', lock),
        hint = 'Call holdfast_guard.unprotect first, while no holder of either lock writes.';
    end if;
    select a.atttypid into key_type from pg_attribute a where a.attrelid = relation
      and a.attname = parts[2] and a.attnum > 0 and not a.attisdropped;
    if parts is not null and key_type is null then
      raise exception using errcode = '42703',
        message = format('table %s has no column %I', relation, parts[2]),
        hint = 'If it was renamed, call holdfast_guard.unprotect, then holdfast_guard.protect with the new name.';
    end if;
    if exists (select from pg_attribute a where a.attrelid = relation and a.attname = parts[2] and a.attgenerated = 'v') then
      raise exception using errcode = 'HF004',
        message = format('triggers cannot read the virtual column %I: name a stored one', parts[2]);
    end if;
    check_row := case when parts is null then format('protect_statement(%L, %L, %L)', mode, bypass_roles, lock)
      else format('protect_row(%L, %L, %L, %L, %L, %L)', mode, bypass_roles, parts[1], parts[2], parts[3], key_type) end;
    wanted := jsonb_build_object('lock', lock, 'on', row_events, 'check', check_row);
    tables := array(select holdfast_guard.tables_of(relation));
    -- Services call this at every start, while others use the table. So nothing is locked if nothing changes.
    if declared = wanted
      and (1 + (statement_events <> '')::integer) * cardinality(tables) = (select count(*) from pg_trigger t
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
