-- The rows of once, job and effect, as texts under keys. `database/durable/table.ts` decides what they mean.
create table holdfast_guard.work (key text collate "C" primary key, value text);

-- Begins a transaction that shows no grant.
create function holdfast_guard.begin_work(idle_ms integer) returns text
language plpgsql security definer set search_path = pg_catalog, pg_temp as $body$
begin
  if idle_ms > 0 then perform holdfast_guard.limit_idle(idle_ms); end if;
  return holdfast_guard.backend_id();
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
