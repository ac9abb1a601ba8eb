-- The fast path, for "plain" batches. A batch is plain if it only requests and releases exclusive
-- locks, each with one name and no value. It costs three statements plus one per operation. See
-- `own-session.ts` for the client side.

-- The fast path's version of `outcome`. `reply` is a JSON string, which is faster to build than
-- jsonb.
create type holdfast.plain_outcome as (reply text, messages jsonb[], names text[]);

-- Applies a plain batch. `kinds` has one letter per operation: r to release, w to request and wait,
-- or t to try without waiting.
--
-- In the reply, `tokens` has one entry per operation: the token if the lock was granted, the
-- negated token if the request is waiting, and 0 otherwise.
--
-- A null reply means that nothing changed and the client must use the general path, which handles
-- retries, expiry, new epochs, and lost releases.
create function holdfast.apply_plain(session_id text, number bigint, lock_ms text, kinds text, ids bigint[], names text[])
returns holdfast.plain_outcome language plpgsql
set search_path = pg_catalog, pg_temp set plan_cache_mode = force_generic_plan
set enable_seqscan = off set enable_bitmapscan = off set jit = off as $$
declare
  setting text := set_config('lock_timeout', lock_ms, true);
  done holdfast.plain_outcome;
  floor bigint;
  due timestamptz;
  reserved bigint;
  queue text;
  was_held boolean;
  has_holder boolean;
  has_waiters boolean;
  is_followed boolean;
  message jsonb;
  tokens bigint[];
  notices jsonb[];
  is_flushed boolean;
begin
  select m.floor, (select expires from holdfast.deadline order by expires limit 1) into floor, due from holdfast.meta m
  where checked_start = pg_postmaster_start_time() and checked_table = tableoid and incarnation <> '';
  if (due >= now()) is not true then return done; end if;
  update holdfast.session set batch = number, results = null where id = session_id and batch = number - 1 and is_live;
  if not found then return done; end if;
  reserved := holdfast.lock_stripes(names, cardinality(names), floor);

  for i in 1 .. cardinality(names) loop
    queue := names[i];
    if substr(kinds, i, 1) = 'r' then
      delete from holdfast.lock_request where session = session_id and id = ids[i]
      returning state = 'held', exists (select from holdfast.lock_request where name = queue and state = 'waiting'),
        exists (select from holdfast.follower where kind = 'holders' and topic = queue)
      into was_held, has_waiters, is_followed;
      tokens[i] := 0;
      if has_waiters then
        foreach message in array coalesce(holdfast.promote(queue, was_held), '{}') loop
          is_flushed := true;
          if message ->> 'topic' = session_id then
            notices := notices || (message -> 'notice');
          elsif message ->> 'channel' is not null then
            done.messages := done.messages || message;
          end if;
        end loop;
      end if;
    else
      -- Flush every lock request, even one that finds the lock busy and doesn't wait. If a crash
      -- lost its batch number, a delayed duplicate could take the lock.
      is_flushed := true;
      insert into holdfast.lock_request (name, state, token, session, id, mode, held_since)
      select queue, 'held', reserved + i, session_id, ids[i], '"exclusive"', now()
      where not exists (select from holdfast.lock_request where name = queue and state >= 'held')
        and pg_try_advisory_xact_lock_shared(holdfast.advisory_key(queue))
      returning exists (select from holdfast.follower where kind = 'holders' and topic = queue) into is_followed;
      if found then
        tokens[i] := reserved + i;
      elsif substr(kinds, i, 1) = 'w' then
        insert into holdfast.lock_request (name, state, token, session, id, mode)
        values (queue, 'waiting', reserved + i, session_id, ids[i], '"exclusive"')
        returning exists (select from holdfast.lock_request where name = queue and state = 'held'),
          exists (select from holdfast.follower where kind = 'holders' and topic = queue)
        into has_holder, is_followed;
        tokens[i] := -(reserved + i);
        if not has_holder then due := least(due, holdfast.next_poll(array[queue])); end if;
      else
        perform holdfast.terminate_if_stalled(queue) where not exists (select from holdfast.lock_request where name = queue and state >= 'held');
        tokens[i] := 0;
      end if;
    end if;
    if is_followed then done.names := done.names || queue; end if;
  end loop;

  if is_flushed then setting := holdfast.require_flush(); else setting := set_config('synchronous_commit', 'off', true); end if;
  done.reply := format('{"tokens": [%s], "notices": [%s], "isFlushed": %s, "dueMs": %s}', array_to_string(tokens, ','),
    array_to_string(notices, ','), (is_flushed is true)::text, (date_part('epoch', due - clock_timestamp()) * 1000)::bigint);
  return done;
end $$;

-- The procedure that clients call for a plain batch. Like `serve`, it can't set a search path, so
-- every name is schema-qualified.
create procedure holdfast.serve_plain(session_id text, number bigint, lock_ms text, kinds text, ids bigint[], names text[],
  inout reply text) language plpgsql as $$
declare
  done holdfast.plain_outcome;
begin
  if pg_catalog.current_setting('transaction_isolation') operator(pg_catalog.<>) 'read committed' then
    commit;
    set transaction isolation level read committed;
  end if;
  done := holdfast.apply_plain(session_id, number, lock_ms, kinds, ids, names);
  reply := done.reply;
  if done.messages is not null or done.names is not null then
    commit;
    perform holdfast.publish(row(null, done.messages, done.names, null));
  end if;
end $$;

-- Rebuilds the results for a retried plain batch from its lock requests. Those rows still exist,
-- because only a later batch from the same session removes them.
create function holdfast.rebuild_results(session_id text, operations jsonb) returns jsonb language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
begin
  return to_jsonb(array(select case when operation ->> 'type' = 'release' then '{"type": "done"}' else coalesce(
    (select jsonb_build_object('type', 'requested', 'token', token,
        'notices', case when state = 'waiting' then '[]' else jsonb_build_array(holdfast.notice(c)) end)
      from holdfast.lock_request c where session = session_id and id = (operation -> 'id')::bigint), '{"type": "busy"}') end
    from jsonb_array_elements(operations) operation));
end $$;

-- Returns whether a crash undid releases that hadn't been flushed. The batches after `responded`
-- contained only releases, which the client lists in `unflushed`.
create function holdfast.has_lost_releases(request jsonb) returns boolean language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
begin
  return exists (select from holdfast.session where id = request ->> 'session' and is_live
    and batch >= (request -> 'responded')::bigint and batch < (request -> 'unflushed' -> 'number')::bigint);
end $$;

create function holdfast.reapply_releases(request jsonb) returns holdfast.outcome language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  session_id text := request ->> 'session';
  number bigint := (request -> 'unflushed' -> 'number')::bigint;
  done holdfast.outcome;
  lock_request_id bigint;
begin
  update holdfast.session set batch = number, results = null where id = session_id and is_live and batch < number;
  if not found then return done; end if;
  done.names := holdfast.names_of(session_id, request -> 'unflushed' -> 'ids');
  perform holdfast.lock_stripes(done.names, 0, 0);
  for lock_request_id in select jsonb_array_elements(request -> 'unflushed' -> 'ids')::bigint loop
    done.messages := done.messages || holdfast.apply_release(session_id, lock_request_id);
  end loop;
  return done;
end $$;
