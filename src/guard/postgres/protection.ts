/** The SQL functions that protect a table, and that find other roles which could write to it without a grant. */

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

-- The roles other than the owner that may make a trigger run in the transactions of holders. With the right TRIGGER, a
-- role creates it on the table. With REFERENCES, also on one column, it creates a table with a foreign key, and a trigger
-- there runs when a holder deletes a row. "grant all" includes both rights. Partitions inherit foreign keys to a table.
create or replace function holdfast_guard.trigger_creators(tables regclass[])
returns table (relation regclass, role text)
language sql stable set search_path = pg_catalog, pg_temp as $body$
  select distinct c.oid::regclass, case a.grantee when 0 then 'public' else a.grantee::regrole::text end
  from pg_class c, lateral (
    select c.relacl union all select t.attacl from pg_attribute t where t.attrelid = c.oid
  ) acl (items), aclexplode(acl.items) a
  where c.oid in (select unnest(tables) union select p.relid from unnest(tables) t, pg_partition_ancestors(t) p)
    and a.privilege_type in ('TRIGGER', 'REFERENCES') and a.grantee <> c.relowner
$body$;

-- Roles that may show grants are trusted, because they could also invent one.
create or replace function holdfast_guard.is_trusted(role oid) returns boolean
language sql stable set search_path = pg_catalog, pg_temp as $body$
  select has_function_privilege(role, 'holdfast_guard.admit(text, bigint, text, text, bigint, text)', 'execute')
    or role = (select datdba from pg_database where datname = current_database())
$body$;

-- Describes code of another role that already runs in the transactions of holders. Null if there is none. Such code is in
-- the functions, operators and types that a table uses, or that its triggers, constraints, defaults, indexes, policies and
-- rules use. The owner of a type can add constraints and casts. The owner of a table or view that they read, as a foreign
-- key does, can add code to its indexes, policies and definition. What depends on a table "normally", such as a view, is not
-- part of it.
create or replace function holdfast_guard.foreign_code(tables regclass[]) returns text
language sql stable set search_path = pg_catalog, pg_temp as $body$
  with recursive used (relation, classid, objid, used_by) as (
    select t::oid, 'pg_class'::regclass::oid, t::oid, null from unnest(tables) t
    union
    select u.relation, o.* from used u, lateral (
      select d.classid, d.objid, u.used_by from pg_depend d
      where d.refclassid = u.classid and d.refobjid = u.objid and d.deptype <> 'n' and (u.used_by is null
        or u.classid = 'pg_class'::regclass and d.classid = any ('{pg_class,pg_rewrite,pg_policy}'::regclass[]))
      union all
      select k.tableoid, k.oid, null from pg_constraint k where k.contypid = u.objid and u.classid = 'pg_type'::regclass
      union all
      select r.tableoid, r.oid, pg_describe_object(u.classid, u.objid, 0) from pg_class r
      where r.reltype = u.objid and u.classid = 'pg_type'::regclass and r.oid <> u.relation
      union all
      select d.refclassid, d.refobjid, pg_describe_object(u.classid, u.objid, 0) from pg_depend d
      where d.classid = u.classid and d.objid = u.objid
        and (d.refclassid = any ('{pg_proc,pg_operator,pg_type}'::regclass[])
          or d.refclassid = 'pg_class'::regclass
            and u.classid = any ('{pg_constraint,pg_policy,pg_rewrite,pg_proc}'::regclass[])
            and (select r.relkind from pg_class r where r.oid = d.refobjid) <> 'S')
    ) o
  )
  select format('the role %1$s could write to the protected table %2$s without a grant, because it owns %3$s. Drop that, '
    'make %4$s its owner, or let %1$s show grants: PostgresGuard.install(pool, { roles: [ROLE] })',
    code.owner::regrole, c.oid::regclass, code.name, c.relowner::regrole)
  from (
    select u.relation, s.refobjid, format('the %s of the %s', pg_describe_object(u.classid, u.objid, 0), u.used_by)
    from used u join pg_shdepend s on s.classid = u.classid and s.objid = u.objid and s.deptype = 'o'
      and s.dbid = (select oid from pg_database where datname = current_database())
    where u.used_by is not null
    union all
    select k.confrelid, r.relowner, format('the table %s, which has a foreign key to it', r.oid::regclass)
    from pg_constraint k join pg_class r on r.oid = k.conrelid
    where k.contype = 'f' and k.confrelid = any (tables)
  ) code (relation, owner, name) join pg_class c on c.oid = code.relation
  where not pg_has_role(code.owner, c.relowner, 'member')
    and not holdfast_guard.is_trusted(code.owner)
  limit 1
$body$;

-- Describes default privileges with which another role could write to a partition that is added later. Null if there are none.
create or replace function holdfast_guard.default_rights(tables regclass[]) returns text
language sql stable set search_path = pg_catalog, pg_temp as $body$
  select format('the role %1$s could write to new partitions of the protected table %2$s without a grant. Run: alter default '
    'privileges for role %3$s%4$s revoke trigger, references, truncate on tables from %1$s',
    case a.grantee when 0 then 'public' else a.grantee::regrole::text end, c.oid::regclass, d.defaclrole::regrole,
    ' in schema ' || nullif(d.defaclnamespace, 0)::regnamespace::text)
  from pg_class c, pg_default_acl d, aclexplode(d.defaclacl) a
  where c.oid = any (tables) and c.relkind = 'p' and d.defaclobjtype = 'r' and pg_has_role(d.defaclrole, c.relowner, 'member')
    -- Superusers are members of every role.
    and (d.defaclrole = c.relowner or not (select r.rolsuper from pg_roles r where r.oid = d.defaclrole))
    and (d.defaclnamespace = 0 or d.defaclnamespace in (select p.relnamespace from pg_class p where p.oid = any (tables)))
    and a.privilege_type in ('TRIGGER', 'REFERENCES', 'TRUNCATE') and a.grantee not in (d.defaclrole, c.relowner)
    and not holdfast_guard.is_trusted(a.grantee)
  limit 1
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

-- The triggers for statements on a table and its partitions, and whether each is the one that protect creates for this lock.
-- A role with the right TRIGGER can replace them. The types are the bits of "before truncate", and of all events.
create or replace function holdfast_guard.statement_triggers(relation regclass, lock text)
returns table (part regclass, is_intact boolean, is_enabled boolean)
language sql stable set search_path = pg_catalog, pg_temp as $body$
  select t.tgrelid::regclass, t.tgfoid = 'holdfast_guard.protect_statement'::regproc and t.tgqual is null
      and cardinality(t.tgattr::int2[]) = 0 and t.tgtype = case when lock ~ '[{}]' then 34 else 62 end
      and t.tgargs = convert_to(case when lock ~ '[{}]' then '' else lock end, getdatabaseencoding()) || decode('00', 'hex'),
    t.tgenabled = 'O'
  from pg_trigger t
  where t.tgname = 'holdfast_guard_statement' and t.tgrelid in (select holdfast_guard.tables_of(relation))
$body$;

-- Declares the lock of a table, or of each row: 'orders/{id}', where id is a column.
--
-- Only triggers for rows run for a write through a parent table. They run after the other triggers, and so check the row
-- as it is stored. Partitions inherit them, also those that are created later. Triggers for statements refuse a
-- truncation, and a write that matches no row. They are created for the existing partitions.
--
-- Other roles lose the rights to create triggers and foreign keys. If one gets them again, it still cannot replace a
-- constraint trigger.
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
  creator text;
  problem text;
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
    -- Triggers have no owner, and built-in functions can change rows, or run any code in a condition.
    problem := coalesce(holdfast_guard.foreign_code(tables), holdfast_guard.default_rights(tables), (
      select format('the role %1$s may have created the trigger %2$I on %3$s, and could write with it. If all triggers '
        'are yours, run: revoke trigger, references on %4$s from %1$s', c.role, t.tgname, t.tgrelid::regclass, c.relation)
      from holdfast_guard.trigger_creators(tables) c, pg_trigger t
      where t.tgrelid = any (tables) and not t.tgisinternal and (t.tgqual is not null or t.tgname not in ('holdfast_guard', 'holdfast_guard_statement'))
        and not holdfast_guard.is_trusted(coalesce(to_regrole(c.role)::oid, 0))
      limit 1));
    if problem is not null then
      raise exception using errcode = 'HF007', message = problem;
    end if;
    -- Services call this at every start, while others use the table. So nothing is locked if nothing changes.
    -- Only the owner can comment on a trigger, so one with the comment is not an imitation.
    if declared = lock and right(present, length(check_row)) = check_row
      and cardinality(tables) = (select count(*) from pg_trigger t
        where t.tgrelid = any (tables) and t.tgname = 'holdfast_guard' and t.tgenabled = 'O')
      and cardinality(tables) = (select count(*) from holdfast_guard.statement_triggers(relation, lock)
        where is_intact and is_enabled)
      and not exists (select from holdfast_guard.trigger_creators(tables))
    then
      return;
    end if;
    exit when is_locked;
    -- Several processes may do this at the same time when they start. An advisory lock could be held by any user.
    perform holdfast_guard.lock_table(relation);
    is_locked := true;
  end loop;
  for part, creator in select * from holdfast_guard.trigger_creators(tables) loop
    execute format('revoke trigger, references on %s from %s cascade', part, creator);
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
