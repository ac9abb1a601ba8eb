import { TOKEN_MAX } from '../../model/token.ts';
import { HINT_RENAMED, PROTECTION } from './protection.ts';

/** How long a grant or a job waits for the transaction of an earlier holder, if the session has no `lock_timeout`. */
const WAIT_MAX = '60s';

/**
 * Whether the present statement may be the only one of its transaction, given the call `stack` of `admit`. It is false
 * in two cases: a function has called `admit`, and may write in the same statement; or the query text has several
 * statements, which are one transaction even without "begin". The pattern removes strings and comments, which may
 * contain semicolons. It is written in dollar quotes, so that it does not depend on `standard_conforming_strings`.
 */
const MAY_BE_ALONE = `strpos(stack, chr(10)) = 0 and (strpos(current_query(), ';') = 0 or regexp_replace(current_query(),
    $re$(?:'[^']*'|"[^"]*"|--[^\\n]*(?:\\n|$)|/\\*.*\\*/|\\$\\w*\\$.*\\$\\w*\\$){1,1}?$re$, '', 'g') !~ $re$;\\s*\\w$re$)`;

export const FUNCTIONS: string = `
-- Raises the mark of a lock to the token, or raises an error. The row of the mark is locked until the transaction
-- ends, so a newer token waits for the writes of this one, and an older one then finds the mark raised. The rule 'read' raises
-- the mark, but allows no write, and does not use up a token that acts once.
create or replace function holdfast_guard.admit(
  lock text, token bigint, rule text default 'reusable', holder text default null,
  generation bigint default 0, authority text default null
) returns bigint
language plpgsql security definer set search_path = pg_catalog, pg_temp as $body$
declare
  found holdfast_guard.mark;
  place tid;
  stack text;
  setting text;
  alone_at timestamptz;
  is_unlimited boolean := current_setting('lock_timeout') = '0';
  is_reusable boolean := rule <> 'single-use';
  is_read boolean := rule = 'read';
begin
  if token is null or token not between 1 and ${TOKEN_MAX} then
    raise exception using errcode = 'HF003', message = format('%s is not a token', token);
  end if;
  if rule is null or rule not in ('reusable', 'single-use', 'read') then
    raise exception using errcode = 'HF003', message = format('%s is not a rule', rule);
  end if;
  get diagnostics stack = pg_context;
  alone_at := case when ${MAY_BE_ALONE} then statement_timestamp() end;
  -- An earlier holder may be paused for ever in its transaction. An assignment is faster than "perform".
  setting := case when is_unlimited then set_config('lock_timeout', '${WAIT_MAX}', true) end;
  insert into holdfast_guard.mark as m
    (resource, mark, holder, at, passed_in, passed_at, generation, authority, alone_at, is_unused)
  values (admit.lock, admit.token, admit.holder, clock_timestamp(), case when not is_read then pg_current_xact_id() end, now(),
    coalesce(admit.generation, 0), admit.authority, alone_at, is_read)
  on conflict on constraint mark_pkey do update
    set mark = excluded.mark,
        holder = case when m.mark = excluded.mark then coalesce(excluded.holder, m.holder)
                      else excluded.holder end,
        at = case when m.mark = excluded.mark then m.at else excluded.at end,
        generation = excluded.generation,
        authority = coalesce(excluded.authority, m.authority),
        passed_in = case when is_read then m.passed_in else excluded.passed_in end,
        passed_at = case when is_read then m.passed_at else excluded.passed_at end,
        is_unused = is_read and (m.is_unused or (m.mark, m.generation) < (excluded.mark, excluded.generation)),
        alone_at = excluded.alone_at
    where (m.authority = excluded.authority) is not false
      and ((m.mark, m.generation) < (excluded.mark, excluded.generation)
        or (m.mark, m.generation) = (excluded.mark, excluded.generation) and (is_reusable or m.is_unused))
  returning m.ctid into place;
  setting := case when is_unlimited then set_config('lock_timeout', '0', true) end;
  if place is not null then
    if current_setting('transaction_isolation') in ('repeatable read', 'serializable') then
      perform holdfast_guard.refuse_unseen_readers(place);
    end if;
    -- The row of the mark is locked, so all readers have ended, and a new statement finds their rows.
    with removed as (delete from holdfast_guard.reader r where r.resource = admit.lock returning r.token)
      select max(r.token) into found.mark from removed r;
    if found.mark > token then
      perform holdfast_guard.refuse(token, found, generation);
    end if;
    return token;
  end if;
  select * into found from holdfast_guard.mark m where m.resource = admit.lock;
  perform holdfast_guard.refuse_other_authority(authority, found);
  perform holdfast_guard.refuse(token, found, generation);
end
$body$;

-- For transactions in which all statements have the snapshot of the first one, which may lack the newest readers. The foreign key
-- of the mark at this place finds their rows, and then this fails with a serialization error. A search in the index would conflict
-- with writers of other locks.
create or replace function holdfast_guard.refuse_unseen_readers(place tid) returns void
language plpgsql set search_path = pg_catalog, pg_temp as $body$
begin
  delete from holdfast_guard.mark m where m.ctid = place;
  raise exception using errcode = 'HF009', message = 'undo';
exception when sqlstate 'HF009' then null;
end
$body$;

create or replace function holdfast_guard.refuse_other_authority(
  authority text, found holdfast_guard.mark
) returns void
language plpgsql set search_path = pg_catalog, pg_temp as $body$
begin
  if found.authority <> authority then
    raise exception using errcode = 'HF005', message = format('the grant is of the authority '
      '%s, and %s was here before: their tokens cannot be compared. To move to another store, copy the old one: '
      'holdfast copy OLD NEW. Only if the store of %2$s is lost for good, '
      'let the new one take its place: holdfast adopt STORE %2$s', authority, found.authority);
  end if;
end
$body$;

create or replace function holdfast_guard.refuse(token bigint, found holdfast_guard.mark, generation bigint)
returns void
language plpgsql set search_path = pg_catalog, pg_temp as $body$
begin
  raise exception using
    errcode = 'HF001',
    message = case
      when token < found.mark then format('stale: token %s < mark %s', token, found.mark)
      when coalesce(generation, 0) < found.generation
        then format('stale: another process has resumed this grant (token %s)', token)
      else format('stale: token %s = mark %s, and each token acts only once', token, found.mark) end,
    detail = json_build_object('token', token, 'mark', found.mark, 'generation', found.generation,
      'holder', found.holder, 'atMs', floor(extract(epoch from found.at) * 1000))::text;
end
$body$;

-- Runs at the end of a transaction that has called admit. If the present statement is still the one that called it, the
-- transaction contains nothing else, and the writes of the caller would not be protected.
create or replace function holdfast_guard.refuse_alone() returns trigger
language plpgsql set search_path = pg_catalog, pg_temp as $body$
declare
  stack text;
begin
  -- PGlite counts whole milliseconds, so admit and commit may have the same time.
  if new.alone_at <> statement_timestamp() or current_query() ~* '^\\s*(commit|end)\\M' then
    return null;
  end if;
  -- With "set constraints all immediate" this runs within admit. That setting is only possible in a transaction.
  get diagnostics stack = pg_context;
  if stack not like E'%\\n%' then
    raise exception using errcode = 'HF004',
      message = 'admit was called outside of a transaction, where it protects nothing',
      hint = 'Send "begin" first, then admit, your writes and "commit".';
  end if;
  return null;
end
$body$;

create constraint trigger refuse_alone after insert or update on holdfast_guard.mark
  deferrable initially deferred
  for each row when (new.alone_at is not null) execute function holdfast_guard.refuse_alone();

-- For readers: refuses the token if a newer writer has acted. Newer writers wait until the transaction ends, and older
-- writers are refused from now on. The caller ensures that it has begun a transaction (IN_TRANSACTION in guard.ts): a
-- trigger as for admit would need a change of the row, and readers would wait for each other.
create or replace function holdfast_guard.admit_read(
  lock text, token bigint, holder text default null, authority text default null
) returns bigint
language plpgsql security definer set search_path = pg_catalog, pg_temp as $body$
declare
  found holdfast_guard.mark;
  is_unlimited boolean := current_setting('lock_timeout') = '0';
begin
  if token is null or token not between 1 and ${TOKEN_MAX} then
    raise exception using errcode = 'HF003', message = format('%s is not a token', token);
  end if;
  perform set_config('lock_timeout', '${WAIT_MAX}', true) where is_unlimited;
  insert into holdfast_guard.mark (resource, authority) values (admit_read.lock, admit_read.authority)
  on conflict on constraint mark_pkey do nothing;
  select * into found from holdfast_guard.mark m
  where m.resource = admit_read.lock for share;
  perform set_config('lock_timeout', '0', true) where is_unlimited;
  perform holdfast_guard.refuse_other_authority(authority, found);
  -- Later holders of a grant that has passed on use admit; see admitRead in guard.ts.
  if (found.mark, found.generation) > (token, 0) then
    perform holdfast_guard.refuse(token, found, null);
  end if;
  if found.mark < token and not exists (
    select from holdfast_guard.reader r where r.resource = admit_read.lock and r.token >= admit_read.token
  ) then
    -- Without a writer, the rows of older readers would accumulate. Another reader may be removing them.
    delete from holdfast_guard.reader where ctid = any (array(
      select r.ctid from holdfast_guard.reader r
      where r.resource = admit_read.lock and r.token < admit_read.token for update skip locked));
    insert into holdfast_guard.reader values (admit_read.lock, admit_read.token);
  end if;
  return found.mark;
end
$body$;

create or replace function holdfast_guard.mark_of(lock text) returns bigint
language sql stable security definer set search_path = pg_catalog, pg_temp as $body$
  select coalesce((select m.mark from holdfast_guard.mark m where m.resource = mark_of.lock), 0)
$body$;

create or replace function holdfast_guard.require_pass(lock text, relation text) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $body$
begin
  if exists (
    select from holdfast_guard.mark m
    where m.resource = require_pass.lock
      and m.passed_in = pg_current_xact_id_if_assigned() and m.passed_at = now()
  ) then
    return;
  end if;
  raise exception using
    errcode = 'HF002',
    message = format('table %s is protected by the lock %L, and this transaction has shown no grant of it',
      relation, lock),
    hint = format('Acquire the lock, then call "select holdfast_guard.admit(%L, TOKEN)" first in '
      'the same transaction (begin; select ...; your writes; commit).', lock);
end
$body$;

-- The argument is the lock of the table, or '' if each row has its own. Also used as a trigger for the rows of a table
-- with one lock.
create or replace function holdfast_guard.protect_statement() returns trigger
language plpgsql set search_path = pg_catalog, pg_temp as $body$
begin
  if tg_argv[0] = '' then
    raise exception using errcode = 'HF002',
      message = format('table %s is protected row by row and cannot be truncated', tg_relid::regclass),
      hint = 'Delete the rows instead, each under a grant of its lock.';
  end if;
  perform holdfast_guard.require_pass(tg_argv[0], tg_relid::regclass::text);
  return null;
end
$body$;

-- The arguments are '', the part of the lock's name before the column, the column, the part behind it, and the type of
-- the column. The settings of the session must not change the name. A time has the format of toISOString in JavaScript.
create or replace function holdfast_guard.protect_row() returns trigger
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
      tg_argv[2]) into contents using old, new, tg_argv[2];
  end;
  -- An insert has no old row, and a delete no new one.
  contents := case tg_op when 'INSERT' then contents[2:2] when 'DELETE' then contents[1:1] else contents end;
  foreach content in array contents loop
    if not content ? tg_argv[2] then
      raise exception using errcode = '42703',
        message = format('table %s has no column %I, which names the lock of each row',
          tg_relid::regclass, tg_argv[2]),
        hint = '${HINT_RENAMED}';
    end if;
    key := content ->> tg_argv[2];
    -- Infinity and years BC remain as PostgreSQL writes them.
    if tg_argv[4] = 'timestamp with time zone' and key like '%+00:00' then
      key := to_char(key::timestamptz, 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"');
    end if;
    lock := tg_argv[1] || coalesce(key, '') || coalesce(tg_argv[3], '');
    if lock is distinct from passed then
      perform holdfast_guard.require_pass(lock, tg_relid::regclass::text);
      passed := lock;
    end if;
  end loop;
  return null;
end
$body$;

-- Stores the record of a job if the present one is still the known one, or if there is none and none is known. Waits for a
-- transaction that has changed the record, whose holder may be paused for ever.
create or replace function holdfast_guard.put_job(next holdfast_guard.job, known holdfast_guard.job)
returns boolean
language plpgsql set search_path = pg_catalog, pg_temp as $body$
declare
  is_unlimited boolean := current_setting('lock_timeout') = '0';
  is_stored boolean;
begin
  perform set_config('lock_timeout', '${WAIT_MAX}', true) where is_unlimited;
  if known.id is null then
    insert into holdfast_guard.job select next.* on conflict do nothing;
  else
    update holdfast_guard.job j
    set (token, attempts, done, result, lock, authority, permits, generation) = row(next.token, next.attempts,
      next.done, next.result, next.lock, next.authority, next.permits, next.generation)
    where j.id = known.id and j = known;
  end if;
  is_stored := found;
  perform set_config('lock_timeout', '0', true) where is_unlimited;
  return is_stored;
end
$body$;

${PROTECTION}-- Allows a role to show grants. With an invented high token, a role could lock out all holders.
create or replace function holdfast_guard.allow(role regrole) returns void
language plpgsql set search_path = pg_catalog, pg_temp as $body$
begin
  -- Services call this at every start, also under a role that may not grant rights.
  if (select count(*) from pg_proc p, aclexplode(p.proacl) a where a.grantee = role
      and p.oid in ('holdfast_guard.admit'::regproc, 'holdfast_guard.admit_read'::regproc)) = 2
    and (select bool_and(has_table_privilege(role, 'holdfast_guard.job', r)) from unnest('{select,insert,update}'::text[]) r)
  then
    return;
  end if;
  -- Several processes may do this at the same time, and PostgreSQL refuses concurrent grants.
  perform holdfast_guard.lock_table('holdfast_guard.version', 'share row exclusive');
  execute format('grant execute on function holdfast_guard.admit, holdfast_guard.admit_read to %s', role);
  execute format('grant select, insert, update on holdfast_guard.job to %s', role);
end
$body$;

-- Tests that this database compares tokens, keeps marks and rolls them back, and that its triggers are
-- enabled. Leaves no data behind.
create or replace function holdfast_guard.probe() returns text
language plpgsql security definer set search_path = pg_catalog, pg_temp as $body$
declare
  name text := 'holdfast probe ' || pg_current_xact_id()::text || ' ' || clock_timestamp()::text;
  verdict text := 'it admitted an older token';
begin
  begin
    perform holdfast_guard.admit(name, ${TOKEN_MAX});
    begin
      perform holdfast_guard.admit(name, ${TOKEN_MAX - 1});
    exception when sqlstate 'HF001' then
      verdict := 'ok';
    end;
    begin
      perform holdfast_guard.admit(name, ${TOKEN_MAX}, 'single-use');
      verdict := 'it admitted a token twice';
    exception when sqlstate 'HF001' then null;
    end;
    perform holdfast_guard.require_pass(name, 'probe');
    raise exception using errcode = 'HF009', message = 'undo';
  exception
    when sqlstate 'HF009' then null;
    when sqlstate 'HF002' then
      if verdict = 'ok' then verdict := 'it forgot a pass within its transaction'; end if;
  end;
  if holdfast_guard.mark_of(name) <> 0 then
    verdict := 'it kept a mark that was rolled back';
  end if;
  return coalesce((
    select format('a trigger of the protected table %s is disabled. Call protectTable again', t.tgrelid::regclass)
    from pg_trigger t join pg_class c on c.oid = t.tgrelid and c.relpersistence <> 't'
    where t.tgname in ('holdfast_guard', 'holdfast_guard_statement') and t.tgenabled in ('D', 'R') limit 1), verdict);
end
$body$;
`;
