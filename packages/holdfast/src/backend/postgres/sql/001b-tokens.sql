-- Tokens and epochs. Tokens follow the clock, so they also rise across a loss of data that is not detected.

-- The token that the clock suggests: the time since 2020, in steps of 10 microseconds.
create function holdfast.clock_token() returns bigint language sql as $$
  select pg_catalog.float8mul(pg_catalog.float8mi(pg_catalog.date_part('epoch', pg_catalog.clock_timestamp()), 1577836800), 1e5)::bigint
$$;

-- Locks names and keys until the commit, and reserves `count` tokens. Each name hashes to a stripe, a row that serves
-- as its lock and stores its last token. The tokens from result + 1 to result + `count` are above all earlier tokens of
-- the names.
create function holdfast.lock_stripes(names text[], count int, floor bigint) returns bigint language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  wanted bigint := greatest(holdfast.clock_token(), floor) + count;
  highest bigint := wanted;
  reached bigint;
  locked int := 0;
begin
  -- A single name is the usual case. Only several stripes must be locked in sorted order, to avoid deadlocks.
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

-- Begins a new epoch if the present one is `after`. Returns messages for all listeners.
create function holdfast.begin_epoch(after text, above bigint, new_backend_id text) returns jsonb[] language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
  -- This table lock waits for running batches, and keeps new ones out.
  lock table holdfast.session in exclusive mode;
  update holdfast.meta set epoch = holdfast.random_name(), floor = greatest(holdfast.last_token(), above),
    backend_id = coalesce(new_backend_id, backend_id)
  where epoch = after;
  if not found then
    -- The standby may lack the commit of an earlier copy of this request. This empty update makes the present commit
    -- wait for the standby.
    update holdfast.meta set floor = floor;
    return null;
  end if;
  update holdfast.session set is_live = false where is_live;
  delete from holdfast.lock_request where state = 'waiting';
  return array(select jsonb_build_object('channel', channel) from holdfast.session
    union select jsonb_build_object('channel', channel) from holdfast.follower);
end $$;

-- Returns a text that changes whenever data may have been lost: a restored dump has a new table, and a promoted standby
-- a new timeline. A restore on Neon changes only Neon's own timeline. If the server hides its timeline, each start
-- counts as a loss. The function runs as its owner, so that all roles get the same result.
create function holdfast.incarnation() returns text language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  return concat_ws('/', 'holdfast.meta'::regclass::oid, (select system_identifier from pg_control_system()),
    left(pg_walfile_name(pg_current_wal_lsn()), 8), current_setting('neon.timeline_id', true));
exception when insufficient_privilege or feature_not_supported or undefined_function or object_not_in_prerequisite_state then
  return concat_ws('/', 'holdfast.meta'::regclass::oid, date_part('epoch', pg_postmaster_start_time())::numeric);
end $$;

-- Gives a new backend its name. A schema that lacks its keys or already has rows is being restored, and gets the old name.
create function holdfast.create_meta() returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
  if not holdfast.is_complete() then return; end if;
  -- This lock fails at once while a restore has uncommitted rows, because waiting could deadlock with the restore.
  lock table holdfast.meta, holdfast.deadline, holdfast.stripe, holdfast.lock_request, holdfast.record, holdfast.tombstone
  in share mode nowait;
  insert into holdfast.meta (backend_id, epoch, incarnation)
  select holdfast.random_name(), holdfast.random_name(), holdfast.incarnation()
  where not exists (select from holdfast.meta union all select from holdfast.session union all select from holdfast.deadline
    union all select from holdfast.stripe union all select from holdfast.lock_request union all select from holdfast.record
    union all select from holdfast.tombstone);
end $$;

-- Begins a new epoch if data may have been lost.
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
    -- If the clock is behind the known tokens, it gives no bound for the lost ones. The new epoch then skips far
    -- ahead.
    if above > holdfast.clock_token() then above := above + 1000000000; end if;
    messages := holdfast.begin_epoch(known.epoch, above, null);
    -- Renewals may be lost too. Each session gets a full TTL again, so that its holder still stops first.
    update holdfast.deadline set renewed = clock_timestamp(), expires = clock_timestamp() + ttl where expires > 'epoch';
    -- Tombstones are ordered by transaction ids, which may come from another cluster and mean nothing here.
    delete from holdfast.tombstone;
    update holdfast.meta set pruned = '0';
  end if;
  update holdfast.meta
  set incarnation = holdfast.incarnation(), checked_start = pg_postmaster_start_time(), checked_table = tableoid;
  return messages;
end $$;
