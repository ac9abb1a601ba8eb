-- A follower is a lock holder that writes in the application's own transactions, using
-- `holdfast.follow`. Those transactions don't write the high-water mark, so any number of them can
-- run at once. Each one takes the follower's advisory lock in shared mode and checks that the
-- follower's row exists. A newer holder takes that lock exclusively and deletes the row. Token
-- checks by the same holder or an older one leave both alone.

create table holdfast_guard.follower (
  resource text primary key references holdfast_guard.mark on delete cascade,
  token bigint not null,
  -- The lock name, and the ID of the backend that issued the token.
  name text not null,
  backend_id text,
  is_permanent boolean not null
);

create function holdfast_guard.follower_key(lock text, token bigint) returns bigint language sql stable as $body$
  select pg_catalog.hashtextextended(pg_catalog.concat(token, ' ', lock), 1220)
$body$;

-- Registers the holder that just advanced the mark in this transaction as a follower.
create function holdfast_guard.add_follower(lock text) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $body$
declare
  name text := holdfast_guard.name_of(lock);
begin
  insert into holdfast_guard.follower
  select lock, m.mark, name, holdfast_guard.pin(name, '', null), m.is_permanent
  from holdfast_guard.mark m where m.resource = lock
  on conflict do nothing;
end
$body$;

-- Returns the advisory key of the follower that this grant replaces, if there is one.
create function holdfast_guard.find_older_follower(lock text, token bigint, backend_id text) returns bigint
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $body$
#variable_conflict use_variable
begin
  return (select holdfast_guard.follower_key(lock, f.token) from holdfast_guard.follower f
    where f.resource = lock and f.token < token and (f.backend_id = backend_id) is not false);
end
$body$;

-- Like evict_older_holders, but for a follower's transactions.
create function holdfast_guard.evict_follower(lock text, token bigint, backend_id text, grace_ms integer)
returns boolean language plpgsql set search_path = pg_catalog, pg_temp set lock_timeout = 0 as $body$
declare
  key bigint := holdfast_guard.find_older_follower(lock, token, backend_id);
  backend integer;
begin
  if key is null then return true; end if;
  perform set_config('lock_timeout', grace_ms::text, true);
  perform pg_advisory_xact_lock(key);
  return true;
exception when lock_not_available then
  for backend in select pid from pg_locks
    where locktype = 'advisory' and objsubid = 1 and (classid::bigint << 32 | objid::bigint) = key and mode = 'ShareLock'
      and pid <> pg_backend_pid() and database = (select oid from pg_database where datname = current_database())
  loop
    -- The callback may also have used a pool with a different role, whose connections we can't
    -- terminate.
    begin
      perform holdfast_guard.terminate(backend);
    exception when insufficient_privilege then null;
    end;
  end loop;
  return false;
end
$body$;

-- Waits for an older follower's transactions, and keeps it from starting new ones. The caller must
-- have locked the mark.
--
-- This only works at "read committed". At a stricter level, the caller's snapshot would miss what the
-- follower has committed since, and PostgreSQL wouldn't report a conflict, because the follower's
-- transactions don't write the mark.
create function holdfast_guard.replace_follower(lock text, token bigint) returns boolean
language plpgsql set search_path = pg_catalog, pg_temp as $body$
declare
  key bigint := holdfast_guard.find_older_follower(lock, token, null);
begin
  if key is null then return false; end if;
  if current_setting('transaction_isolation') <> 'read committed' then
    raise exception using errcode = 'HF010',
      message = format('The previous holder of %L used holdfast.follow, so this transaction''s snapshot may be missing its writes.', lock),
      hint = 'Call holdfast_guard.fence with the rule ''fence'' in a separate transaction at "read committed", and then retry this transaction.';
  end if;
  perform pg_advisory_xact_lock(key);
  delete from holdfast_guard.follower f where f.resource = lock;
  return true;
end
$body$;

-- Checks a follower's transaction, and returns null if it may write. If the follower was replaced,
-- this makes the transaction read-only and returns the mark. Raising an error would also fail
-- reads, which may be batched with other requests' reads.
--
-- Any role can call this, because the application may have switched roles. is_holder separately
-- checks whether the role may write to tables protected by the lock in `protects`.
create function holdfast_guard.follow(lock text, token bigint, protects text) returns text
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $body$
#variable_conflict use_variable
declare
  known holdfast_guard.follower;
  setting text;
begin
  -- This statement has taken a snapshot, so PostgreSQL no longer allows "set transaction read write".
  if current_setting('transaction_read_only')::boolean then return null; end if;
  if not pg_try_advisory_xact_lock_shared(holdfast_guard.follower_key(lock, token)) then raise sqlstate 'HF001'; end if;
  if current_setting('transaction_isolation') = 'read committed' then
    select * into known from holdfast_guard.follower f where f.resource = lock and f.token = token;
  else
    -- The snapshot is older than the advisory lock, and may show a row that is gone. Locking that row fails.
    begin
      select * into known from holdfast_guard.follower f where f.resource = lock and f.token = token
      for key share;
      raise exception using errcode = 'HF009', message = 'undo';
    exception when sqlstate 'HF009' or serialization_failure then null;
    end;
  end if;
  if known.resource is null then raise sqlstate 'HF001'; end if;
  if not known.is_permanent then
    -- Transaction locks don't delete the follower's row, so check the lock request too. If that
    -- still exists, a transaction that has the advisory lock is about to release it.
    if not pg_try_advisory_xact_lock_shared(hashtextextended(known.name, 1214)) then
      setting := holdfast_guard.require_lock_request(lock, known.name, token, known.backend_id);
      setting := pg_advisory_xact_lock_shared(hashtextextended(known.name, 1214));
    end if;
    setting := holdfast_guard.require_lock_request(lock, known.name, token, known.backend_id);
  end if;
  setting := set_config('holdfast.followed', concat(current_setting('holdfast.followed', true), '<', hashtextextended(protects, 1214), '>'), true);
  return null;
exception when sqlstate 'HF001' then
  -- The exception has released the advisory locks, so no newer holder waits for this transaction.
  setting := set_config('transaction_read_only', 'on', true);
  return json_build_object('resource', protects, 'mark', holdfast_guard.mark_of(lock))::text;
end
$body$;

-- Checks whether a query that calls these functions might write. If not, it skips the token check,
-- so a newer holder won't terminate it. In that case, we make the transaction read-only, because a
-- view can hide a function call.
create function holdfast_guard.may_write(functions text[]) returns boolean
language plpgsql set search_path = pg_catalog, pg_temp as $body$
begin
  if exists (select from pg_proc where proname = any (functions::name[]) and provolatile = 'v') then return true; end if;
  perform set_config('transaction_read_only', 'on', true);
  return false;
end
$body$;
