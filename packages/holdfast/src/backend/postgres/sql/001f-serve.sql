-- The procedure that clients call. See `database/protocol.ts` for its request and response types.
-- It commits before responding, so a paused or dead client never holds a PostgreSQL lock.

-- Cleanup that skips locked rows instead of waiting. Each client piggybacks it on another request
-- every few seconds.
create function holdfast.tidy() returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
  -- If the clock was set back, make sure that no session gains more than one TTL.
  update holdfast.deadline set renewed = clock_timestamp(), expires = least(expires, clock_timestamp() + ttl)
  where session = any (array(select session from holdfast.deadline
    where renewed > (select clock_timestamp() + interval '1 s') for update skip locked));
  delete from holdfast.follower
  where ctid = any (array(select ctid from holdfast.follower where expires < now() for update skip locked));
  delete from holdfast.stall
  where ctid = any (array(select ctid from holdfast.stall s where not exists (select from pg_stat_get_activity(s.pid) offset 0)
    for update skip locked));
  if (select at from holdfast.tombstone order by xid limit 1) < now() - interval '2 min' then
    perform from holdfast.meta for update skip locked;
    if not found then return; end if;
    with deleted as (delete from holdfast.tombstone where at < now() - interval '1 min' returning xid)
    update holdfast.meta set pruned = greatest(pruned, (select xid from deleted order by xid desc limit 1));
  end if;
end $$;

create function holdfast.dispatch(request jsonb, floor bigint) returns holdfast.outcome language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  done holdfast.outcome;
begin
  case request ->> 'type'
    when 'apply' then return holdfast.apply(request, floor);
    when 'notices' then done.response := holdfast.read_notices(request ->> 'session', request -> 'names');
    when 'renew' then done.response := holdfast.renew(request);
    when 'records' then done.response := holdfast.read_records(request);
    when 'changes' then done.response := holdfast.read_changes(request ->> 'prefix', request -> 'cursor');
    when 'holders' then
      done.response := jsonb_build_object('holders', holdfast.read_lock_requests(request ->> 'name', 'held', false), 'firstWaiter',
        (select c.token from holdfast.lock_request c where c.name = request ->> 'name' and c.state = 'waiting' order by c.token limit 1));
    when 'queues' then done.response := holdfast.read_queues(request);
    when 'status' then done.response := holdfast.status();
    when 'open' then done.response := holdfast.open_session(request);
    when 'end' then
      done := holdfast.end_sessions(array[request ->> 'session'], 'infinity');
      done.response := 'true';
    when 'follow' then
      -- The fast path checks for followers while holding the lock's stripe. Take the same stripe,
      -- so that a concurrent batch can't miss this follower.
      if request ->> 'kind' = 'holders' then perform holdfast.lock_stripes(array[request ->> 'topic'], 0, 0); end if;
      insert into holdfast.follower values (request ->> 'kind', request ->> 'topic', request ->> 'channel', now() + interval '1 min')
      on conflict (kind, topic, channel) do update set expires = excluded.expires;
      done.response := 'true';
    when 'epoch' then
      done.messages := holdfast.begin_epoch(request ->> 'after', (request -> 'above')::bigint, request ->> 'backendId');
      done.response := holdfast.status();
  end case;
  return done;
end $$;

-- Forces this commit to wait for the disk and the synchronous standby, regardless of the session's
-- `synchronous_commit` setting.
create function holdfast.require_flush() returns boolean language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  setting text;
begin
  if current_setting('synchronous_commit') not in ('on', 'remote_apply') then
    setting := set_config('synchronous_commit', 'on', true);
  end if;
  -- Enable warnings, which are the client's only sign that the wait for the standby was canceled.
  if current_setting('client_min_messages') = 'error' then
    setting := set_config('client_min_messages', 'warning', true);
  end if;
  return true;
end $$;

-- Runs one transaction for `serve`. It either handles the request, or does something that has to
-- commit first (such as expiring sessions) and returns a null response. We force index scans
-- because the tables are often empty when queries are planned.
create function holdfast.step(request jsonb, is_first boolean) returns holdfast.outcome language plpgsql
set search_path = pg_catalog, pg_temp set plan_cache_mode = force_generic_plan
set enable_seqscan = off set enable_bitmapscan = off set jit = off as $$
declare
  setting text := set_config('lock_timeout', request ->> 'lockMs', true);
  done holdfast.outcome;
  is_checked boolean;
  floor bigint;
  due timestamptz;
  unheld text[];
begin
  if current_setting('transaction_read_only') = 'on' then
    raise read_only_sql_transaction using message = 'the server is a standby or is read-only';
  end if;
  setting := holdfast.require_flush();
  select checked_start = pg_postmaster_start_time() and checked_table = tableoid and incarnation <> '', m.floor,
    (select expires from holdfast.deadline order by expires limit 1)
  into is_checked, floor, due from holdfast.meta m;

  if is_checked is not true then
    done.messages := holdfast.check_incarnation();
  elsif is_first and request -> 'tidy' = 'true' then
    perform holdfast.tidy();
  elsif due < now() and request -> 'expire' = 'true' then
    done := holdfast.end_sessions(
      array(select session from holdfast.deadline where expires < now() order by expires limit 64), now());
  elsif request -> 'unflushed' is not null and holdfast.has_lost_releases(request) then
    done := holdfast.reapply_releases(request);
  else
    if request ->> 'type' = 'notices' then unheld := holdfast.find_unheld(request); end if;
    if unheld <> '{}' then
      done := holdfast.promote_after_transactions(unheld);
      if done.names <> '{}' then return done; end if;
    end if;
    done := holdfast.dispatch(request, floor);
    if request ->> 'type' = 'apply' then unheld := holdfast.find_unheld(request); end if;
    -- `dueMs` tells waiters and followers when to check again, which is when a session could expire
    -- or a transaction lock might have been released.
    if unheld <> '{}' then due := least(due, holdfast.next_poll(unheld)); end if;
    done.response := jsonb_build_object('response', done.response, 'dueMs', date_part('epoch', due - clock_timestamp()) * 1000);
  end if;
  return done;
end $$;

-- Sends a step's notifications, and returns whether the step produced a response.
--
-- This runs after the step commits, for two reasons. First, NOTIFY holds a server-wide lock until
-- its transaction is flushed. Second, a new follower can't miss the change, because either we find
-- the follower here or its first read comes after the commit.
create function holdfast.publish(done holdfast.outcome) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp set plan_cache_mode = force_generic_plan
set enable_seqscan = off set enable_bitmapscan = off set jit = off as $$
declare
  message jsonb;
  is_followed boolean;
begin
  foreach message in array coalesce(done.messages, '{}') loop
    continue when message ->> 'channel' is null;
    perform pg_notify(message ->> 'channel', json_build_object('kind', message -> 'kind', 'topic', message -> 'topic',
      'id', message -> 'notice' -> 'id')::text);
  end loop;
  -- There usually aren't any followers, and this check is cheaper than the join below.
  if done.names <> '{}' then select true into is_followed from holdfast.follower where kind = 'holders'; end if;
  if is_followed then
    perform pg_notify(channel, to_json(f)::text) from unnest(done.names) name,
      lateral (select * from holdfast.follower where kind = 'holders' and topic = left(name, 256) offset 0) f;
  end if;
  if done.keys <> '{}' then
    perform pg_notify(channel, to_json(f)::text) from holdfast.follower f
    where kind = 'records' and exists (select from unnest(done.keys) key where starts_with(key, topic));
  end if;
  return done.response is not null;
end $$;

-- A procedure that commits can't set its own search path, so every name here is schema-qualified.
create procedure holdfast.serve(request jsonb, inout reply text) language plpgsql as $$
declare
  done holdfast.outcome;
  is_first boolean := true;
begin
  loop
    if pg_catalog.current_setting('transaction_isolation') operator(pg_catalog.<>) 'read committed' then
      commit;
      set transaction isolation level read committed;
    end if;
    done := holdfast.step(request, is_first);
    commit;
    exit when holdfast.publish(done);
    commit;
    is_first := false;
  end loop;
  reply := done.response;
end $$;
