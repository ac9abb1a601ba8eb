-- The rows of once, job and effect, as texts under keys. `database/durable/table.ts` decides what they mean.
create table holdfast_guard.work (key text collate "C" primary key, value text);

-- Begins a transaction that shows no grant.
create function holdfast_guard.begin_work(idle_ms integer) returns text
language plpgsql security definer set search_path = pg_catalog, pg_temp as $body$
begin
  perform holdfast_guard.limit_idle(idle_ms);
  return holdfast_guard.backend_id();
end
$body$;

-- The holder of an advisory lock, if it waits for its client within a statement, where its idle limit does not count.
-- `progress` changes whenever the client asks for more rows, or sends some.
create function holdfast_guard.find_stalled(key bigint, out pid integer, out idle_ms bigint, out progress text)
language sql set search_path = pg_catalog, pg_temp as $body$
  select pg_stat_clear_snapshot();
  with advisory as materialized (select * from pg_locks where locktype = 'advisory' and granted
    and database = (select oid from pg_database where datname = current_database()))
  select held.pid, idle.objid::bigint, concat_ws('/', held.pid, held.virtualtransaction, a.query_start,
    (select c.bytes_processed from pg_stat_progress_copy c where c.pid = held.pid))
  from advisory held join advisory idle on idle.pid = held.pid and idle.objsubid = 2 and idle.classid = 1215
    join pg_stat_activity a on a.pid = held.pid and a.state = 'active' and a.wait_event = 'ClientRead'
  where held.objsubid = 1 and (held.classid::bigint << 32 | held.objid::bigint) = key
$body$;

-- Waits for the transaction that has locked a key. A row has no newer holder who would end a paused one, so this function
-- does, after the holder has stalled for its whole idle limit. It runs with the rights of its caller, like make_way.
create function holdfast_guard.lock_work(wanted text, idle_ms integer) returns boolean
language plpgsql set search_path = pg_catalog, pg_temp set lock_timeout = '1s' as $body$
declare
  key bigint := hashtextextended(wanted, 1219);
  stalled record;
begin
  -- As with a transaction lock, this lock only publishes the idle limit in pg_locks.
  perform pg_try_advisory_xact_lock_shared(1215, idle_ms);
  if pg_try_advisory_xact_lock(key) then return true; end if;
  select * into stalled from holdfast_guard.find_stalled(key);
  begin
    perform set_config('lock_timeout', stalled.idle_ms::text, true) where stalled.pid is not null;
    perform pg_advisory_xact_lock(key);
  exception when lock_not_available then
    perform pg_terminate_backend(still.pid) from holdfast_guard.find_stalled(key) still where still.progress = stalled.progress;
    raise;
  end;
  return true;
end
$body$;

-- Locks a key, stores a text unless that is null, and returns the earlier text. Upserts are used, because a search for
-- the row would conflict with serializable writers of other keys. The wait is short, and the caller repeats it, so that
-- waiters do not fill the pool.
create function holdfast_guard.swap_work(wanted text, given text) returns text
language plpgsql security definer set search_path = pg_catalog, pg_temp set lock_timeout = '2s' as $body$
declare
  earlier text;
begin
  -- An intent that a crash can lose would allow a second call.
  if current_setting('synchronous_commit') = 'off' then perform set_config('synchronous_commit', 'on', true); end if;
  insert into holdfast_guard.work as w values (wanted, null)
  on conflict (key) do update set value = w.value returning w.value into earlier;
  if given is not null then
    insert into holdfast_guard.work values (wanted, given) on conflict (key) do update set value = given;
  end if;
  return earlier;
end
$body$;

create function holdfast_guard.read_work(wanted text) returns text
language sql security definer set search_path = pg_catalog, pg_temp as $body$
  select value from holdfast_guard.work where key = wanted
$body$;

create function holdfast_guard.list_work(after text, count integer) returns json
language sql security definer set search_path = pg_catalog, pg_temp as $body$
  select json_agg(json_build_array(key, value) order by key)
  from (select * from holdfast_guard.work where key > after order by key limit count) page
$body$;

-- Finds the row with an upsert, for the same reason as swap_work.
create function holdfast_guard.delete_work(wanted text) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off as $body$
declare
  place tid;
begin
  insert into holdfast_guard.work values (wanted, null) on conflict (key) do update set value = null returning ctid into place;
  delete from holdfast_guard.work where ctid = place;
  return true;
end
$body$;
