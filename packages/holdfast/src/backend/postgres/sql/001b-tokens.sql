-- Fencing tokens and epochs. Tokens track the clock, so as long as the clock is right, they keep
-- increasing even after undetected data loss.

-- Returns the current time as a token: the number of 10-microsecond intervals since 2020.
create function holdfast.clock_token() returns bigint language sql as $$
  select pg_catalog.float8mul(pg_catalog.float8mi(pg_catalog.date_part('epoch', pg_catalog.clock_timestamp()), 1577836800), 1e5)::bigint
$$;

-- Locks the given names and keys until commit, and reserves `count` tokens. Each name hashes to a
-- stripe row, which acts as its mutex and stores its last token. If this returns N, then tokens N +
-- 1 through N + `count` are higher than every earlier token for these names.
create function holdfast.lock_stripes(names text[], count int, floor bigint) returns bigint language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  wanted bigint := greatest(holdfast.clock_token(), floor) + count;
  highest bigint := wanted;
  reached bigint;
  locked int := 0;
begin
  -- Shortcut for the common case of one name. Multiple stripes are locked below, in sorted order to
  -- avoid deadlocks.
  if cardinality(names) = 1 then
    update holdfast.stripe set last = greatest(last + count, wanted) where id = hashtext(names[1]) & 16383 returning last into reached;
    if found then return reached - count; end if;
  end if;
  for reached in
    insert into holdfast.stripe as s select distinct hashtext(name) & 16383, wanted from unnest(names) name order by 1
    on conflict (id) do update set last = greatest(s.last + count, wanted) returning last
  loop
    highest := greatest(highest, reached);
    locked := locked + 1;
  end loop;
  if highest > wanted and locked > 1 then
    update holdfast.stripe set last = highest where id = any (array(select hashtext(name) & 16383 from unnest(names) name));
  end if;
  return highest - count;
end $$;

create function holdfast.last_token() returns bigint language sql stable
set search_path = pg_catalog, pg_temp as $$
  select greatest(floor, (select max(last) from holdfast.stripe)) from holdfast.meta
$$;

create function holdfast.status() returns jsonb language sql stable
set search_path = pg_catalog, pg_temp as $$
  select jsonb_build_object('backendId', backend_id, 'epoch', epoch, 'lastToken', holdfast.last_token())
  from holdfast.meta
$$;

create function holdfast.random_name() returns text language sql
set search_path = pg_catalog, pg_temp as $$
  select left(encode(sha256(uuid_send(gen_random_uuid())), 'hex'), 16)
$$;

-- Starts a new epoch if the current one is `after`. Returns messages for all listeners.
create function holdfast.begin_epoch(after text, above bigint, new_backend_id text) returns jsonb[] language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
  -- Wait for running batches to finish, and block new ones.
  lock table holdfast.session in exclusive mode;
  update holdfast.meta set epoch = holdfast.random_name(), floor = greatest(holdfast.last_token(), above),
    backend_id = coalesce(new_backend_id, backend_id)
  where epoch = after;
  if not found then
    -- This may be a retry of a request whose commit never reached the standby. A no-op update
    -- forces the current commit to wait for the standby.
    update holdfast.meta set floor = floor;
    return null;
  end if;
  update holdfast.session set is_live = false where is_live;
  delete from holdfast.lock_request where state = 'waiting';
  return array(select jsonb_build_object('channel', channel) from holdfast.session
    union select jsonb_build_object('channel', channel) from holdfast.follower);
end $$;

-- Returns a fingerprint that changes when data may have been lost. Restoring a dump creates a new
-- table, and promoting a standby starts a new timeline. A restore on Neon only changes Neon's own
-- timeline, so that's included too. If the server hides its timeline, every restart is treated as
-- data loss. The function runs as its owner so that all roles get the same result.
create function holdfast.incarnation() returns text language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  return concat_ws('/', 'holdfast.meta'::regclass::oid, (select system_identifier from pg_control_system()),
    left(pg_walfile_name(pg_current_wal_lsn()), 8), current_setting('neon.timeline_id', true));
exception when insufficient_privilege or feature_not_supported or undefined_function or object_not_in_prerequisite_state then
  return concat_ws('/', 'holdfast.meta'::regclass::oid, date_part('epoch', pg_postmaster_start_time())::numeric);
end $$;

-- Assigns a new backend its ID. If the schema is missing its primary keys or already has rows, it's
-- being restored, and will get its old ID back from the dump.
create function holdfast.create_meta() returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
  if not holdfast.is_complete() then return; end if;
  -- Fail immediately if a restore has uncommitted rows, because waiting could deadlock with it.
  lock table holdfast.meta, holdfast.deadline, holdfast.stripe, holdfast.lock_request, holdfast.record, holdfast.tombstone
  in share mode nowait;
  insert into holdfast.meta (backend_id, epoch, incarnation)
  select holdfast.random_name(), holdfast.random_name(), holdfast.incarnation()
  where not exists (select from holdfast.meta union all select from holdfast.session union all select from holdfast.deadline
    union all select from holdfast.stripe union all select from holdfast.lock_request union all select from holdfast.record
    union all select from holdfast.tombstone);
end $$;

-- Starts a new epoch if data may have been lost.
create function holdfast.check_incarnation() returns jsonb[] language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  known holdfast.meta;
  above bigint;
  messages jsonb[];
begin
  lock table holdfast.session in exclusive mode;
  if not exists (select from holdfast.meta) then perform holdfast.create_meta(); end if;
  select * into known from holdfast.meta for update;
  if not found or not holdfast.is_complete() then raise undefined_table using message = 'the schema is incomplete'; end if;
  if known.incarnation <> holdfast.incarnation() then
    above := holdfast.last_token();
    -- If the clock is behind the tokens that we know about, it can't tell us how high the lost
    -- tokens went, so skip far ahead.
    if above > holdfast.clock_token() then above := above + 1000000000; end if;
    messages := holdfast.begin_epoch(known.epoch, above, null);
    -- Renewals may have been lost too. Give every session a full TTL, so that its holder still
    -- stops before the lock is granted again.
    update holdfast.deadline set renewed = clock_timestamp(), expires = clock_timestamp() + ttl where expires > 'epoch';
    -- Tombstones are ordered by transaction ID, and IDs from another cluster are meaningless here.
    delete from holdfast.tombstone;
    update holdfast.meta set pruned = '0';
  end if;
  update holdfast.meta
  set incarnation = holdfast.incarnation(), checked_start = pg_postmaster_start_time(), checked_table = tableoid;
  return messages;
end $$;
