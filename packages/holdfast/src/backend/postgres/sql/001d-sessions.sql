-- Sessions and their batches. If a session is gone, the response is JSON null.

create function holdfast.open_session(request jsonb) returns jsonb language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  session_id text := gen_random_uuid();
  session_ttl interval := (request -> 'ttlMs')::float8 * interval '1 ms';
begin
  -- While the synchronous standby is down, a commit keeps waiting even after its client
  -- disconnects. This lock makes the client's retries time out instead of piling up as more waiting
  -- commits.
  perform pg_advisory_xact_lock(hashtextextended(request ->> 'by', 0));
  -- This insert conflicts with the table lock in `begin_epoch`, so the epoch can't change until we
  -- commit.
  insert into holdfast.session (id, identity, channel) values (session_id, request -> 'by', request ->> 'channel');
  insert into holdfast.deadline values (session_id, session_ttl, clock_timestamp(), clock_timestamp() + session_ttl);
  if exists (select from holdfast.meta where starts_with(backend_id, 'moved-to-')) then
    raise exception using errcode = 'HF007', message = 'The locks were moved out of this database with '
      '`holdfast store copy --move`. Point the `locks` option or the client URL at the new lock backend.';
  end if;
  return (select jsonb_build_object('id', session_id, 'ttlMs', request -> 'ttlMs', 'backendId', backend_id, 'epoch', epoch)
    from holdfast.meta);
end $$;

-- Returns whether the session is live. If the client got a response for a batch that the database
-- has no record of, then data was lost, for example by restoring a disk snapshot. In that case,
-- clearing `incarnation` makes the next request start a new epoch.
create function holdfast.can_continue(known holdfast.session, request jsonb) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
  if known.is_live and known.batch < (request -> 'responded')::bigint then
    update holdfast.meta set incarnation = '';
    return false;
  end if;
  return known.is_live is true;
end $$;

create function holdfast.renew(request jsonb) returns jsonb language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  known holdfast.session;
  is_renewed boolean;
begin
  select * into known from holdfast.session where id = request ->> 'session';
  if not holdfast.can_continue(known, request) then return 'null'; end if;
  -- Set an overdue session's deadline to 1970, so it stays expired even if the clock is set back.
  update holdfast.deadline set renewed = clock_timestamp(),
    expires = case when expires > clock_timestamp() then clock_timestamp() + ttl else 'epoch' end
  where session = known.id returning expires > 'epoch' into is_renewed;
  if is_renewed is not true then return 'null'; end if;
  return jsonb_build_object('notices', array(select holdfast.notice(c)
    from (select * from holdfast.lock_request where session = known.id offset 0) c where state = 'ended'));
end $$;

-- Ends the listed sessions that expire before `due`. A renewal locks the same `deadline` row, so a
-- session can't be both renewed and expired.
create function holdfast.end_sessions(ids text[], due timestamptz) returns holdfast.outcome language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  done holdfast.outcome;
  queue text;
  was_held boolean;
begin
  perform from holdfast.session where id = any (ids) order by id for update;
  with ended as (delete from holdfast.deadline where session = any (ids) and (expires < due) is true returning session)
  select array(select session from ended) into ids;
  done.messages := array(select holdfast.message(id, null) from unnest(ids) id);
  done.names := array(select name from holdfast.lock_request where session = any (ids));
  done.keys := array(select key from holdfast.record where session = any (ids) and session is not null);
  delete from holdfast.session where id = any (ids);
  if done.names || done.keys = '{}' then return done; end if;

  perform holdfast.lock_stripes(done.names || done.keys, 0, 0);
  with deleted as (delete from holdfast.record where session = any (ids) and session is not null returning key)
  insert into holdfast.tombstone (key) select key from deleted;
  for queue, was_held in with deleted as (delete from holdfast.lock_request where session = any (ids) returning name, state)
    select name, bool_or(state = 'held') from deleted group by name
  loop
    done.messages := done.messages || holdfast.promote(queue, was_held);
  end loop;
  return done;
end $$;

create function holdfast.lock_requests_of(session_id text) returns jsonb language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
begin
  return to_jsonb(array(select holdfast.notice(c) from holdfast.lock_request c where session = session_id));
end $$;

-- Returns the lock names for the listed request IDs. Avoid `id = any (...)` here: if it's planned
-- while the table is empty, it scans all of the session's requests.
create function holdfast.names_of(session_id text, ids jsonb) returns text[] language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
begin
  return array(select name from (select jsonb_array_elements(ids)::bigint) listed (wanted),
    lateral (select name from holdfast.lock_request where session = session_id and id = wanted offset 0) c);
end $$;

-- Applies the session's next batch, or returns the previous results for a retry. The request lists
-- every lock name, key, and request ID that the batch touches, so they can all be locked up front.
create function holdfast.apply(request jsonb, floor bigint) returns holdfast.outcome language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
  session_id text := request ->> 'session';
  number bigint := (request -> 'number')::bigint;
  operations jsonb := request -> 'operations';
  known holdfast.session;
  done holdfast.outcome;
  one holdfast.outcome;
  responses jsonb[] := '{}';
  notices jsonb[] := '{}';
  message jsonb;
  base bigint;
begin
  select * into known from holdfast.session where id = session_id for update;
  if not holdfast.can_continue(known, request) or number - known.batch not in (0, 1) then
    done.response := 'null';
    return done;
  end if;
  done.names := holdfast.texts(request -> 'names');
  done.keys := holdfast.texts(request -> 'keys');
  if number = known.batch then
    -- The original commit may have been interrupted while waiting for a synchronous standby. A
    -- no-op update forces the retry to wait for the standby too.
    update holdfast.session set batch = number where id = session_id;
    done.response := jsonb_build_object('results', coalesce(known.results, holdfast.rebuild_results(session_id, operations)),
      'notices', holdfast.lock_requests_of(session_id));
    return done;
  end if;

  if request -> 'ids' <> '[]' then done.names := done.names || holdfast.names_of(session_id, request -> 'ids'); end if;
  base := holdfast.lock_stripes(done.names || done.keys, jsonb_array_length(operations), floor);

  for i in 1 .. jsonb_array_length(operations) loop
    if request -> 'mayReject' = 'true' then
      one := holdfast.apply_or_reject(session_id, operations -> (i - 1), base + i);
    else
      one := holdfast.apply_one(session_id, operations -> (i - 1), base + i);
    end if;
    responses := array_append(responses, one.response);
    foreach message in array coalesce(one.messages, '{}') loop
      if message ->> 'topic' = session_id and message -> 'notice' <> 'null' then
        notices := array_append(notices, message -> 'notice');
      else
        done.messages := done.messages || message;
      end if;
    end loop;
  end loop;
  update holdfast.session set batch = number, results = to_jsonb(responses) where id = session_id;
  done.response := jsonb_build_object('results', responses, 'notices', notices);
  return done;
end $$;
