-- Transaction locks. When the lock backend is in this database, a transaction can hold a lock
-- without a lease. It takes the name's advisory lock exclusively and checks that there are no lock
-- requests (see the backend's `hold_names`). This doesn't advance the high-water mark, so the mark
-- can't fence off the previous lease holder. Instead, that holder is rejected because its lock
-- request is gone.

-- Returns whether this schema contains the backend with this ID.
create function holdfast_guard.schema_has_backend(backend text, backend_id text) returns boolean
language plpgsql set search_path = pg_catalog, pg_temp as $body$
declare
  is_same boolean;
begin
  -- The guard's owner will read the backend's tables, so it must own them. A different owner could
  -- replace a table with a view that runs code with the guard's privileges.
  if (select count(*) from pg_class c join pg_namespace n on n.oid = c.relnamespace where n.nspname = backend
    and c.relname in ('lock_request', 'meta', 'stripe') and c.relkind = 'r' and pg_get_userbyid(c.relowner) = current_user) < 3
  then
    return false;
  end if;
  execute format('select backend_id = $1 from %I.meta', backend) into is_same using backend_id;
  return is_same is true;
end
$body$;

-- Records that the backend with this ID is in this database. Returns true if transaction locks can
-- be used.
create function holdfast_guard.pin_backend(namespace text, backend text, backend_id text) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp set lock_timeout = '10s' as $body$
declare
  known text := (select e.schema from holdfast_guard.backend e where e.backend_id = pin_backend.backend_id);
begin
  if not holdfast_guard.schema_has_backend(backend, backend_id) then return false; end if;
  if known <> backend then perform holdfast_guard.reject_copy(backend_id); end if;
  perform holdfast_guard.pin(namespace, namespace, backend_id);
  if known is null then
    -- Older snapshots can't see the new `backend` row. This no-op update makes their transactions
    -- fail in require_lock_request.
    update holdfast_guard.floor set token = token;
    insert into holdfast_guard.backend values (backend_id, backend) on conflict on constraint backend_pkey do update set schema = excluded.schema;
  end if;
  return true;
exception when sqlstate 'HF005' then
  -- The namespace is pinned to another backend. The user gets that error when the guard opens or
  -- checks its first token.
  return false;
end
$body$;

-- Raises an error if the caller's backend is elsewhere but a backend in this database has the same
-- ID. Otherwise, the guard would look for the caller's lock requests in the wrong backend and
-- reject all of its grants.
create function holdfast_guard.reject_copy(backend_id text) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $body$
declare
  known text := (select e.schema from holdfast_guard.backend e where e.backend_id = reject_copy.backend_id);
begin
  if known is null then return true; end if;
  raise exception using errcode = 'HF007', message = format('The schema %s in this database has the same backend ID as your '
    'lock backend, so one is a copy of the other. Use this database as your lock backend. %s', known, holdfast_guard.explain_moving_locks(known));
end
$body$;

create function holdfast_guard.explain_moving_locks(backend text) returns text language sql immutable as $body$
  select pg_catalog.format('To move the locks out of this database, stop the processes that use it, then run '
    '`holdfast store copy --move POSTGRES_URL LOCKS_URL`. If this database is a copy whose locks stay in the original, '
    'stop all processes that take locks here, and run: '
    'update holdfast_guard.backend set schema = null, last_token = %I.last_token() where schema = %L', backend, backend)
$body$;

-- Finishes taking transaction locks. `backend_id` is the result of the backend's hold_names, which
-- is null if it couldn't take them.
create function holdfast_guard.hold(names text[], backend text, backend_id text, idle_ms integer) returns text
language plpgsql strict security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $body$
declare
  held text := current_setting('holdfast.held', true);
  wanted text;
  setting text;
begin
  foreach wanted in array names loop
    if not exists (select from holdfast_guard.backend e where e.backend_id = hold.backend_id and e.schema = backend
      and e.backend_id = (select a.backend_id from holdfast_guard.namespace_backend a
        where a.namespace <= wanted collate "C" and starts_with(wanted, a.namespace) order by a.namespace desc, a.at limit 1)
      and not exists (select from holdfast_guard.mark m where m.resource = wanted and m.is_permanent))
    then
      raise exception using errcode = 'HF005', message = format('The lock %L belongs to another backend or to a permanent token.', wanted);
    end if;
    held := concat(held, '<', hashtextextended(wanted, 1214), '>');
  end loop;
  setting := holdfast_guard.set_timeouts(idle_ms);
  setting := set_config('holdfast.held', held, true);
  return holdfast_guard.transaction_handle();
end
$body$;

-- Checks whether this transaction has presented a token for the lock, runs under holdfast.follow
-- with it, or holds it as a transaction lock. Any role can forge the two settings, so we only trust
-- them for roles that may present tokens and could make one up anyway.
create function holdfast_guard.is_holder(lock text) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $body$
declare
  key bigint := hashtextextended(lock, 1214);
  hold constant text := 'holdfast_guard.hold(text[], text, text, integer)';
  is_followed boolean := coalesce(strpos(current_setting('holdfast.followed', true), concat('<', key, '>')) > 0, false);
begin
  if is_followed or strpos(current_setting('holdfast.held', true), concat('<', key, '>')) > 0 then
    return (has_function_privilege(session_user, hold, 'execute')
      or has_function_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), hold, 'execute'))
      and (is_followed or pg_try_advisory_xact_lock(key));
  end if;
  return exists (select from holdfast_guard.mark m
    where m.resource = lock and m.writer_xid = pg_current_xact_id_if_assigned() and m.writer_xact_start = now());
end
$body$;

-- Rejects a grant that no longer holds its lock, if its backend is in this database. The caller
-- holds the name's advisory lock, so no transaction lock can be taken after this check.
create function holdfast_guard.require_lock_request(lock text, name text, token bigint, backend_id text)
returns boolean language plpgsql set search_path = pg_catalog, pg_temp as $body$
declare
  known holdfast_guard.backend;
  search text;
  is_held boolean;
  is_pinned boolean;
begin
  select * into known from holdfast_guard.backend e where e.backend_id = require_lock_request.backend_id;
  is_pinned := found;
  -- Most grants come from the default schema and still hold their lock. The code below would accept
  -- them too, but PostgreSQL has to plan its dynamic SQL on every call. As in schema_has_backend, we only
  -- read a table that we own.
  if (known.schema = 'holdfast' or not is_pinned) and current_setting('transaction_isolation') = 'read committed' then
    perform from pg_class c where c.relname = 'lock_request' and c.relnamespace = to_regnamespace('holdfast')
      and c.relkind = 'r' and pg_get_userbyid(c.relowner) = current_user;
    if found then
      perform from holdfast.lock_request r
      where r.name = require_lock_request.name and r.state = 'held' and r.token = require_lock_request.token;
      if found then return true; end if;
    end if;
  end if;
  if known.schema is null then perform holdfast_guard.require_fresh_floor(); end if;
  -- With default options, nothing calls pin_backend before the first withLock, so look in the default schema.
  if not is_pinned and to_regnamespace('holdfast') is not null then
    if holdfast_guard.schema_has_backend('holdfast', backend_id) then known.schema := 'holdfast'; end if;
  end if;
  if known.schema is null then
    if (token <= known.last_token) is not true then return true; end if;
    raise exception using errcode = 'HF001', detail = json_build_object('resource', lock, 'token', token)::text,
      message = format('Stale fencing token %s: it was issued before the locks moved to another backend. Acquire the lock again before retrying.', token);
  elsif to_regclass(format('%I.lock_request', known.schema)) is null then
    raise exception using errcode = 'HF007', message = format('The lock backend in schema %s is gone, so Holdfast can''t tell who holds its locks. '
      'Restore it, or replace it by running `holdfast store adopt STORE %s`. If the new backend is outside this database, also run `update '
      'holdfast_guard.backend set schema = null, last_token = TOKEN`, where TOKEN is at least the highest token that the lost backend issued.', known.schema, backend_id);
  end if;
  -- Match only the name and token. A lock request that moved to another session has held its lock
  -- the whole time, as when an owner renews its lock.
  search := format('select true from %I.lock_request where name = $1 and state = ''held'' and token = $2', known.schema);
  if current_setting('transaction_isolation') = 'read committed' then
    execute search into is_held using name, token;
  else
    -- An old snapshot may show a lock request that is gone, but locking its row then fails. The exception undoes the row lock,
    -- which would block the release.
    begin
      execute search || ' for key share' into is_held using name, token;
      raise exception using errcode = 'HF009', message = 'undo';
    exception
      when sqlstate 'HF009' then null;
      when serialization_failure then is_held := false;
    end;
  end if;
  if is_held then return true; end if;
  if not is_pinned then
    -- The schema may be an unused copy of a backend that runs elsewhere. It can only judge the tokens it has issued.
    if not exists (select from holdfast.stripe s where s.last >= token) then return true; end if;
  end if;
  raise exception using errcode = 'HF001', detail = json_build_object('resource', lock, 'token', token)::text,
    message = format('Stale fencing token %s: it doesn''t hold the lock %L. Either the lock was released or lost, or this transaction '
      'started before the lock was acquired. Acquire the lock again, and then start a new transaction.', token, name),
    hint = holdfast_guard.explain_moving_locks(known.schema);
end
$body$;
