-- Read queries. The functions are marked stable so that each sees a single snapshot. `offset 0` is
-- an optimization fence that keeps the planner on the intended index.

create function holdfast.ms(at timestamptz) returns bigint language sql stable as $$
  select pg_catalog.float8mul(pg_catalog.date_part('epoch', at), 1000)::bigint
$$;

-- Returns a string that sorts after every key with the prefix, given the 1,800-byte limit on keys.
create function holdfast.prefix_end(prefix text) returns text language sql immutable as $$
  select prefix operator(pg_catalog.||) pg_catalog.repeat(pg_catalog.chr(1114111), 451)
$$;

-- If `names` is null, returns all of a session's lock requests. Otherwise, returns its notices for
-- those names, and how many waiters are ahead of it (capped at 64).
create function holdfast.read_notices(session_id text, names jsonb) returns jsonb language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
begin
  if not exists (select from holdfast.session where id = session_id and is_live) then return 'null'; end if;
  if names is null then return jsonb_build_object('notices', holdfast.lock_requests_of(session_id), 'ahead', 0); end if;
  return jsonb_build_object(
    'notices', array(select holdfast.notice(c) from jsonb_array_elements_text(names) queue,
      lateral (select * from holdfast.lock_request where name = queue and state < 'waiting' offset 0) c where session = session_id),
    'ahead', (select coalesce(min(array_position(array(select session from holdfast.lock_request
      where name = queue and state = 'waiting' order by token limit 64), session_id)) - 1, 64)
      from jsonb_array_elements_text(names) queue));
end $$;

-- Returns the real state of lock requests after a notification, since any role can forge one.
-- Clients call this directly instead of through `serve`.
create function holdfast.confirm_notices(session_id text, ids bigint[]) returns jsonb language plpgsql stable
set search_path = pg_catalog, pg_temp set plan_cache_mode = force_generic_plan
set enable_seqscan = off set enable_bitmapscan = off as $$
begin
  return to_jsonb(array(select holdfast.notice(c) from unnest(ids) wanted,
    lateral (select * from holdfast.lock_request where session = session_id and id = wanted offset 0) c
    where state <> 'waiting' and exists (select from holdfast.session where id = session_id and is_live)));
end $$;

create function holdfast.read_lock_requests(queue text, wanted text, has_ttl boolean) returns jsonb language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
begin
  return to_jsonb(array(
    select (select identity from holdfast.session where id = c.session) || jsonb_strip_nulls(jsonb_build_object(
      'token', token, 'generation', generation, 'session', session, 'mode', mode, 'slot', slot, 'value', value,
      'sinceMs', holdfast.ms(since), 'heldSinceMs', holdfast.ms(held_since),
      'ttlLeftMs', (select greatest(0, holdfast.ms(expires) - holdfast.ms(clock_timestamp()))
        from holdfast.deadline where has_ttl and session = c.session)))
    from holdfast.lock_request c where name = queue and state = wanted order by token));
end $$;

-- Builds a page. `items` may include one item beyond the query's limit, which sets `hasMore`.
create function holdfast.page(items jsonb[], query jsonb) returns jsonb language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
declare
  size int := least((query ->> 'limit')::bigint, cardinality(items));
begin
  return jsonb_build_object('epoch', (select epoch from holdfast.meta), 'items', items[1 : size],
    'hasMore', cardinality(items) > size);
end $$;

-- If the caller already knows which transaction holds the lock, it passes that as `known_holder`.
create function holdfast.read_queue(queue text, has_waiters boolean, known_holder jsonb) returns jsonb language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
declare
  holders jsonb := holdfast.read_lock_requests(queue, 'held', true);
begin
  if holders = '[]' then holders := coalesce(holders || known_holder, holdfast.read_transaction(queue)); end if;
  return jsonb_build_object('name', queue, 'holders', holders,
    'waiters', case when has_waiters then holdfast.read_lock_requests(queue, 'waiting', false) else '[]' end);
end $$;

-- A prefix query finds a transaction lock if its name is in the transaction's label, or if a request
-- is waiting for it. The page's `unlisted` field says which locks may be missing.
create function holdfast.read_queues(query jsonb) returns jsonb language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
declare
  prefix text collate "C" := query ->> 'prefix';
  first_name text collate "C" := greatest(prefix, query ->> 'after' || chr(1));
  names text[];
  -- Maps the names of transaction locks to their holders.
  labeled jsonb;
  unlisted jsonb;
begin
  if prefix is null then
    names := array(select queue from jsonb_array_elements_text(query -> 'exactly') queue
      where exists (select from holdfast.lock_request where name = queue and state >= 'held' offset 0)
        or holdfast.read_transaction(queue) <> '[]');
  else
    with held as materialized (select * from holdfast.list_transactions(prefix))
    select (select jsonb_object_agg(name, holder) from held, unnest(held.names) name),
      (select jsonb_agg(held.unlisted) from held where held.unlisted is not null)
    into labeled, unlisted;
    names := array(
      (select distinct name from holdfast.lock_request
        where name >= first_name and name < holdfast.prefix_end(prefix) and state >= 'held'
        order by name limit (query ->> 'limit')::bigint + 1)
      union select name from jsonb_object_keys(labeled) name where name >= first_name and starts_with(name, prefix)
      order by name limit (query ->> 'limit')::bigint + 1);
  end if;
  -- Filter again, because a transaction may have finished since we selected its lock name.
  return holdfast.page(array(select item
    from (select name, holdfast.read_queue(name, query -> 'needsWaiters' is distinct from 'false', labeled -> name) item
      from unnest(names) name offset 0) listed
    where item -> 'holders' <> '[]' or exists (select from holdfast.lock_request c where c.name = listed.name and state = 'waiting' offset 0)
  ), query) || jsonb_strip_nulls(jsonb_build_object('unlisted', unlisted));
end $$;

create function holdfast.read_records(query jsonb) returns jsonb language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
declare
  prefix text collate "C" := query ->> 'prefix';
begin
  if prefix is null then
    return holdfast.page(array(select to_jsonb(r) from jsonb_array_elements_text(query -> 'exactly') listed (wanted),
      lateral (select key, value, version from holdfast.record where key = wanted offset 0) r), query);
  end if;
  return holdfast.page(array(select to_jsonb(r) from (select key, value, version from holdfast.record
    where key >= greatest(prefix, query ->> 'after' || chr(1)) and key < holdfast.prefix_end(prefix)
    order by key limit (query ->> 'limit')::bigint + 1) r), query);
end $$;

-- Returns the changes since the previous read's snapshot. Record versions wouldn't work as a
-- cursor, because they can commit out of order.
create function holdfast.read_changes(prefix text, previous jsonb) returns jsonb language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
declare
  known holdfast.meta := (select m from holdfast.meta m);
  run text := concat(known.epoch, '/', holdfast.ms(known.checked_start));
  current_snapshot pg_snapshot := pg_current_snapshot();
  seen pg_snapshot := previous ->> 'snapshot';
  -- Changes come from transactions that finished after that snapshot. They either were running at
  -- the time, or have an ID of at least `first_new`.
  were_running xid8[] := array(select xid from pg_snapshot_xip(seen) xid where pg_visible_in_snapshot(xid, current_snapshot));
  first_new xid8 := pg_snapshot_xmax(seen);
  is_whole boolean := previous ->> 'run' is distinct from run or first_new > pg_snapshot_xmax(current_snapshot)
    or known.pruned >= any (were_running || first_new);
  keys text[] := '{}';
  records jsonb;
begin
  if is_whole then
    records := holdfast.read_records(jsonb_build_object('prefix', prefix)) -> 'items';
  else
    keys := array(select distinct key from (
      -- Rows restored from a dump can have transaction IDs that this cluster hasn't reached yet.
      select key from holdfast.record where xid >= first_new and xid < pg_snapshot_xmax(current_snapshot)
      union all select key from holdfast.record where xid = any (were_running)
      union all select key from holdfast.tombstone where xid >= first_new
      union all select key from holdfast.tombstone where xid = any (were_running)
      offset 0) changed where starts_with(key, prefix) order by key);
    records := holdfast.read_records(jsonb_build_object('exactly', keys)) -> 'items';
  end if;
  return jsonb_build_object('cursor', jsonb_build_object('run', run, 'snapshot', current_snapshot::text),
    'epoch', known.epoch, 'isWhole', is_whole, 'records', records,
    'deleted', array(select unnest(keys) except select jsonb_array_elements(records) ->> 'key'));
end $$;
