-- Batch operations, following the rules in `local/machine.ts`. The caller must already have locked
-- the affected names and keys with `lock_stripes`. Throughout, `session_id` is the batch's session ID, and
-- `reserved` is the token reserved for the operation.

create function holdfast.notice(c holdfast.lock_request) returns jsonb language sql stable as $$
  select pg_catalog.jsonb_strip_nulls(pg_catalog.jsonb_build_object('id', c.id, 'name', c.name, 'state', c.state, 'note', c.note,
    'slot', case when c.state operator(pg_catalog.=) 'held' then c.slot end))
$$;

-- Builds a message for a session. If `notice` is null, the session rereads all its lock requests.
-- Otherwise, `publish` sends just the ID of the lock request that the notice is about.
create function holdfast.message(receiver text, notice jsonb) returns jsonb language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
  return (select jsonb_build_object('channel', channel, 'kind', 'session', 'topic', id, 'notice', notice)
    from holdfast.session where id = receiver);
end $$;

-- Returns whether a request can share the lock with its current holders. They all have the same
-- kind of mode, so checking one is enough.
create function holdfast.fits(queue text, wanted jsonb) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  held jsonb;
begin
  select mode into held from holdfast.lock_request where name = queue and state = 'held' limit 1;
  if not found then return true; end if;
  if jsonb_typeof(wanted) = 'object' and jsonb_typeof(held) = 'object' then
    return (select count(*) from holdfast.lock_request where name = queue and state = 'held') < (wanted -> 'permits')::numeric;
  end if;
  return wanted = '"shared"' and held = '"shared"';
end $$;

-- Returns whether a new request can be granted immediately. An empty queue isn't enough, because a
-- transaction lock may hold the name. `state >= 'held'` matches holders and waiters, but not ended
-- requests.
create function holdfast.is_free(queue text, wanted jsonb) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  newest text;
begin
  select state into newest from holdfast.lock_request where name = queue and state >= 'held' order by state desc limit 1;
  if not found then return holdfast.exclude_transactions(queue); end if;
  return newest = 'held' and holdfast.fits(queue, wanted);
end $$;

-- Returns the lowest free slot for a semaphore permit, or null for other modes.
create function holdfast.free_slot(queue text, wanted jsonb) returns int language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
  if jsonb_typeof(wanted) <> 'object' then return null; end if;
  return (select count(*) from (select slot, row_number() over (order by slot) - 1 as rank
    from holdfast.lock_request where name = queue and state = 'held') taken where slot = rank);
end $$;

-- Grants the lock to as many of the oldest waiters as fit, and returns messages for them.
--
-- `is_clear` means that the caller has ruled out a transaction lock on the name, for example
-- because a lock request held it until now. Without that assurance, a queue with no holder is left
-- alone until `promote_after_transactions` sees the transaction finish.
create function holdfast.promote(queue text, is_clear boolean) returns jsonb[] language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  c holdfast.lock_request;
  messages jsonb[];
begin
  if not is_clear then
    perform from holdfast.lock_request where name = queue and state = 'held' limit 1;
    if not found then return null; end if;
  end if;
  loop
    select * into c from holdfast.lock_request where name = queue and state = 'waiting' order by token limit 1;
    exit when not found or not holdfast.fits(queue, c.mode);
    update holdfast.lock_request set state = 'held', held_since = now(), slot = holdfast.free_slot(queue, mode)
    where name = queue and state = 'waiting' and token = c.token returning * into c;
    messages := messages || holdfast.message(c.session, holdfast.notice(c));
    exit when c.mode = '"exclusive"';
  end loop;
  return messages;
end $$;

create function holdfast.apply_request(session_id text, operation jsonb, reserved bigint) returns jsonb language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  names text[] := holdfast.texts(operation -> 'names');
  wanted jsonb := operation -> 'mode';
  free boolean[];
  c holdfast.lock_request;
  notices jsonb := '[]';
begin
  for i in 1 .. cardinality(names) loop free[i] := holdfast.is_free(names[i], wanted); end loop;
  if operation -> 'wait' = 'false' and false = any (free) then return '{"type": "busy"}'; end if;
  for i in 1 .. cardinality(names) loop
    -- List the columns explicitly, so that a later migration can add more.
    insert into holdfast.lock_request (name, state, token, session, id, mode, slot, value, held_since)
    values (names[i], case when free[i] then 'held' else 'waiting' end, reserved, session_id, (operation -> 'id')::bigint, wanted,
      case when free[i] then holdfast.free_slot(names[i], wanted) end, operation ->> 'value', case when free[i] then now() end)
    returning * into c;
    if free[i] then notices := notices || holdfast.notice(c); end if;
  end loop;
  return jsonb_build_object('type', 'requested', 'token', reserved, 'notices', notices);
end $$;

create function holdfast.apply_release(session_id text, lock_request_id bigint) returns jsonb[] language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  queue text;
  was_held boolean;
  has_waiters boolean;
  messages jsonb[];
begin
  for queue, was_held, has_waiters in delete from holdfast.lock_request c where session = session_id and id = lock_request_id
    returning name, state = 'held', (select true from holdfast.lock_request where name = c.name and state = 'waiting' limit 1)
  loop
    if has_waiters then messages := messages || holdfast.promote(queue, was_held); end if;
  end loop;
  return messages;
end $$;

create function holdfast.apply_proclaim(session_id text, operation jsonb) returns jsonb language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  c holdfast.lock_request;
begin
  select * into c from holdfast.lock_request where session = session_id and id = (operation -> 'id')::bigint;
  if c.state is distinct from 'held' then return '{"type": "not-held"}'; end if;
  update holdfast.lock_request set value = operation ->> 'value' where session = session_id and id = c.id;
  return '{"type": "done"}';
end $$;

-- Returns whether a live session holds the lock. Holders from older epochs don't count, because
-- they may have been replaced in the data that was lost.
create function holdfast.is_held(hold jsonb) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
  return (select (select is_live from holdfast.session where id = c.session) from holdfast.lock_request c
    where name = hold ->> 'name' and state = 'held' and token = (hold -> 'token')::bigint
      and generation = (hold -> 'generation')::bigint) is true;
end $$;

-- Marks a holder as ended and returns its lock request, or null if there's no such holder.
create function holdfast.end_hold(hold jsonb, reason text) returns holdfast.lock_request language sql
set search_path = pg_catalog, pg_temp as $$
  update holdfast.lock_request set state = 'ended', note = reason
  where name = hold ->> 'name' and state = 'held' and token = (hold -> 'token')::bigint
    and generation = (hold -> 'generation')::bigint
  returning *
$$;

-- Moves a lock request to this session. Like `apply_break`, it returns the messages to publish, or
-- null if the lock isn't held.
create function holdfast.apply_move(session_id text, operation jsonb) returns jsonb[] language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  c holdfast.lock_request;
begin
  if not holdfast.is_held(operation -> 'hold') then return null; end if;
  c := holdfast.end_hold(operation -> 'hold', null);
  insert into holdfast.lock_request (name, state, token, generation, session, id, mode, slot, value, since, held_since)
  values (c.name, 'held', c.token, c.generation + 1, session_id, (operation -> 'id')::bigint, c.mode, c.slot, c.value, c.since,
    c.held_since);
  -- Tell the waiters to reread, because the new session may expire sooner than they expect.
  return holdfast.message(c.session, holdfast.notice(c)) || array(select holdfast.message(session, null)
    from (select session from holdfast.lock_request where name = c.name and state = 'waiting' offset 0) waiter group by session);
end $$;

create function holdfast.apply_break(operation jsonb) returns jsonb[] language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  c holdfast.lock_request := holdfast.end_hold(operation -> 'hold', operation ->> 'note');
begin
  if operation -> 'hold' -> 'token' = '0' and holdfast.break_transaction(operation -> 'hold') then return '{}'; end if;
  if c.name is null then return null; end if;
  return holdfast.message(c.session, holdfast.notice(c)) || holdfast.promote(c.name, true);
end $$;

create function holdfast.apply_write(session_id text, operation jsonb, reserved bigint) returns jsonb language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  item jsonb;
begin
  for item in select jsonb_array_elements(operation -> 'holds') loop
    if not holdfast.is_held(item) then return '{"type": "not-held"}'; end if;
  end loop;
  for item in select jsonb_array_elements(operation -> 'expect') loop
    if coalesce((select version from holdfast.record where key = item ->> 'key'), 0) <> (item -> 'version')::numeric then
      return '{"type": "conflict"}';
    end if;
  end loop;
  for item in select jsonb_array_elements(operation -> 'changes') loop
    if item -> 'value' = 'null' then
      delete from holdfast.record where key = item ->> 'key';
      if found then insert into holdfast.tombstone (key) values (item ->> 'key') on conflict do nothing; end if;
    else
      insert into holdfast.record (key, value, version, session)
      values (item ->> 'key', item ->> 'value', reserved, case when item -> 'isEphemeral' = 'true' then session_id end)
      on conflict (key) do update set value = excluded.value, version = reserved, session = excluded.session, xid = excluded.xid;
    end if;
  end loop;
  return jsonb_build_object('type', 'written', 'version', reserved);
end $$;

create function holdfast.apply_one(session_id text, operation jsonb, reserved bigint) returns holdfast.outcome language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  done holdfast.outcome;
begin
  case operation ->> 'type'
    when 'request' then done.response := holdfast.apply_request(session_id, operation, reserved);
    when 'release' then done.messages := coalesce(holdfast.apply_release(session_id, (operation -> 'id')::bigint), '{}');
    when 'proclaim' then done.response := holdfast.apply_proclaim(session_id, operation);
    when 'move' then done.messages := holdfast.apply_move(session_id, operation);
    when 'break' then done.messages := holdfast.apply_break(operation);
    when 'write' then done.response := holdfast.apply_write(session_id, operation, reserved);
  end case;
  if done.response is null then
    done.response := case when done.messages is null then '{"type": "not-held"}'::jsonb else '{"type": "done"}' end;
  end if;
  return done;
end $$;

-- Applies one operation, and converts an error into a `rejected` result. This requires a
-- subtransaction, so the client only asks for it after a batch has failed.
create function holdfast.apply_or_reject(session_id text, operation jsonb, reserved bigint) returns holdfast.outcome language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  rejected holdfast.outcome;
begin
  return holdfast.apply_one(session_id, operation, reserved);
exception when data_exception or integrity_constraint_violation or program_limit_exceeded or plpgsql_error or disk_full
    or insufficient_privilege then
  rejected.response := jsonb_build_object('type', 'rejected', 'message', 'The database rejected the operation: ' || sqlerrm, 'code', case
    when sqlstate = '53100' then 'no-space'
    when sqlstate = '42501' then 'permission-denied'
    when sqlstate like '54%' then 'request-too-large'
    else 'invalid-argument' end);
  return rejected;
end $$;
