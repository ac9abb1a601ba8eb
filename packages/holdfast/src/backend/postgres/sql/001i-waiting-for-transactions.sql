-- Handles lock requests that are waiting for a transaction lock, so their queue has waiters but no
-- holder. Only a new queue can be in that state, because a departing holder promotes its successor
-- directly. The waiters have to poll, because the transaction's commit doesn't send a notification.

-- Server processes that hold a contended lock and appear to be stalled, meaning that every check
-- found them waiting on their client in the middle of a statement.
create unlogged table holdfast.stall (
  pid int primary key,
  -- Changes whenever the server process makes progress.
  progress text not null,
  since timestamptz not null,
  seen timestamptz not null
) with (vacuum_truncate = off);

-- Returns the request's `names` that have waiters but no holder. If `names` is omitted, checks
-- every lock that the session is waiting for.
create function holdfast.find_unheld(request jsonb) returns text[] language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
declare
  names text[];
begin
  if request -> 'names' is null then
    names := array(select distinct name from (select * from holdfast.lock_request where session = request ->> 'session' offset 0) c
      where state = 'waiting');
  elsif request -> 'names' <> '[]' then
    names := holdfast.texts(request -> 'names');
  else
    return null;
  end if;
  return array(select queue from unnest(names) queue
    where (select state from holdfast.lock_request where name = queue and state >= 'held' order by state limit 1) = 'waiting');
end $$;

-- Returns when to poll next. The interval grows the longer a request has been waiting.
create function holdfast.next_poll(names text[]) returns timestamptz language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
  return clock_timestamp() + (select least(greatest((clock_timestamp() - max(since)) / 4, '5 ms'), '250 ms')
    from unnest(names) queue,
      lateral (select since from holdfast.lock_request where name = queue and state = 'waiting' order by token limit 1) head);
end $$;

-- Returns a number that distinguishes a transaction from later ones on the same connection.
create function holdfast.transaction_id(pid int, virtual_id text) returns int language sql immutable
set search_path = pg_catalog, pg_temp as $$
  select hashtext(pid || '/' || virtual_id) & 536870911
$$;

-- Describes a transaction as a lock's holder, with token 0 and its ID as the generation. `holder` is
-- null if the transaction uses another schema's backend, so we describe its connection instead.
-- PostgreSQL hides a transaction's start time from roles that may not see its activity.
create function holdfast.transaction_holder(server_pid int, id int, holder text) returns jsonb language sql
set search_path = pg_catalog, pg_temp as $$
  select jsonb_strip_nulls(jsonb_build_object('token', 0, 'generation', id, 'mode', 'exclusive',
    'session', 'backend-' || server_pid, 'sinceMs', holdfast.ms(xact_start), 'heldSinceMs', holdfast.ms(xact_start),
    'holder', coalesce(holder,
      format('a transaction (%s)', concat_ws(', ', 'backend ' || server_pid, nullif(application_name, ''), host(client_addr))))))
  from (select) one left join pg_stat_get_activity(server_pid) on true
$$;

-- Finds the transaction that holds a lock, if any.
create function holdfast.find_transaction(queue text, out pid int, out id int, out idle_limit interval, out label_keys bigint[])
language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
  key bigint := holdfast.advisory_key(queue);
begin
  -- Try the lock first, because reading pg_locks briefly blocks all locking on the server.
  if pg_try_advisory_xact_lock_shared(key) then return; end if;
  with advisory as materialized (select l.* from pg_locks l where locktype = 'advisory' and granted
    and database = (select oid from pg_database where datname = current_database()))
  select held.pid, holdfast.transaction_id(held.pid, held.virtualtransaction),
    (select max(objid::bigint) * interval '1 ms' from advisory a where a.pid = held.pid and objsubid = 2 and classid = 1215),
    array(select classid::bigint << 32 | objid::bigint from advisory a where a.pid = held.pid and objsubid = 2 and mode = 'ShareLock')
  into pid, id, idle_limit, label_keys
  from advisory held where objsubid = 1 and mode = 'ExclusiveLock' and (classid::bigint << 32 | objid::bigint) = key;
end $$;

-- Returns the transaction that holds a lock as a holder list.
create function holdfast.read_transaction(queue text) returns jsonb language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  held record := holdfast.find_transaction(queue);
begin
  if held.pid is null then return '[]'; end if;
  return jsonb_build_array(holdfast.transaction_holder(held.pid, held.id, (holdfast.read_label(held.label_keys)).holder));
end $$;

create function holdfast.break_transaction(hold jsonb) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  held record := holdfast.find_transaction(hold ->> 'name');
begin
  if held.id is distinct from (hold -> 'generation')::bigint then return false; end if;
  -- This transaction already committed locally. Interrupting its wait for the standby would expose
  -- rows that a failover could lose.
  if exists (select from pg_stat_get_activity(held.pid) where wait_event = 'SyncRep') then return false; end if;
  return pg_terminate_backend(held.pid);
end $$;

-- Terminates the transaction that holds a lock if its client is paused in the middle of a
-- statement. PostgreSQL's own idle timeout only applies between statements. PostgreSQL also doesn't
-- report how long a process has been waiting, so blocked requests record what they observe in
-- `stall`.
create function holdfast.terminate_if_stalled(queue text) returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  held record := holdfast.find_transaction(queue);
  reached text;
  gap_max interval;
  first_seen timestamptz;
begin
  -- Skip the check if another batch is already checking this process.
  if held.idle_limit is null or not pg_try_advisory_xact_lock(1216, held.pid) then return; end if;
  select concat_ws('/', held.id, date_part('epoch', query_start), case
      -- For COPY, progress is the number of bytes transferred. PostgreSQL 13 doesn't report that,
      -- so a COPY is never considered stalled on that version.
      when current_setting('server_version_num')::int >= 140000
        then (select param1::text from pg_stat_get_progress_info('COPY') p where p.pid = a.pid)
      when query ~* 'copy' then clock_timestamp()::text end),
    -- PostgreSQL doesn't report how much of a large result it has sent, so we only count time spent
    -- sending as a stall if our checks were close together.
    case when wait_event = 'ClientWrite' then interval '2 s' end
  into reached, gap_max
  from pg_stat_get_activity(held.pid) a where state = 'active' and wait_event in ('ClientRead', 'ClientWrite');
  if not found then
    delete from holdfast.stall where pid = held.pid;
    return;
  end if;
  insert into holdfast.stall as s values (held.pid, reached, now(), now())
  on conflict (pid) do update set progress = reached, seen = now(),
    since = case when s.progress <> reached or now() - s.seen > gap_max then now() else s.since end
  returning since into first_seen;
  if now() - first_seen > held.idle_limit then perform pg_terminate_backend(held.pid); end if;
exception when insufficient_privilege then
  -- This role isn't allowed to terminate the holder's connection, so the requests keep waiting.
  null;
end $$;

-- Returns false if a transaction holds the lock. Otherwise, prevents any transaction from taking it
-- until the caller commits.
create function holdfast.exclude_transactions(queue text) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
  if pg_try_advisory_xact_lock_shared(holdfast.advisory_key(queue)) then return true; end if;
  perform holdfast.terminate_if_stalled(queue);
  return false;
end $$;

-- Grants locks that transactions have released. Each call handles at most 64 names, to avoid
-- filling the server's shared lock table.
create function holdfast.promote_after_transactions(names text[]) returns holdfast.outcome language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  done holdfast.outcome;
  queue text;
begin
  foreach queue in array names loop
    if holdfast.exclude_transactions(queue) then done.names := done.names || queue; end if;
    exit when cardinality(done.names) = 64;
  end loop;
  if done.names is null then return done; end if;
  -- Prevent a new epoch from starting until we commit.
  lock table holdfast.session in row share mode;
  perform holdfast.lock_stripes(done.names, 0, 0);
  foreach queue in array done.names loop done.messages := done.messages || holdfast.promote(queue, true); end loop;
  return done;
end $$;
