-- The tables for jobs, runs, effects, and idempotency keys. `jobs/store/schema.ts` explains their columns.

create table holdfast_guard.jobs (
  key uuid primary key,
  namespace text collate "C",
  name text collate "C",
  id text collate "C",
  state text collate "C",
  due_at timestamptz,
  payload text,
  payload_hash uuid,
  checkpoint text,
  recent_checkpoints text,
  result text,
  error text,
  error_detail text,
  enqueue_id uuid,
  attempt_id uuid,
  commits bigint,
  commit_id uuid,
  attempts bigint,
  failures bigint,
  crashes bigint,
  worker uuid,
  holder text,
  at_most_once boolean,
  effect_id text collate "C",
  parent uuid,
  parent_name text collate "C",
  parent_id text collate "C",
  scheduled_at timestamptz,
  requested_at timestamptz,
  started_at timestamptz,
  updated_at timestamptz,
  stalls_at timestamptz,
  retention_ms bigint,
  expires_at timestamptz,
  is_awaited boolean,
  ordering_key text collate "C",
  ordering_hash uuid,
  has_key boolean,
  ticket bigint,
  position bigint,
  check_at timestamptz,
  check_id uuid,
  coalesced_into text collate "C",
  coalesced_enqueue_id uuid,
  enqueued_at timestamptz,
  history text,
  progress bigint,
  erases_payload boolean,
  uses_idempotent_for boolean,
  unique_key text collate "C",
  unique_hash uuid,
  has_failure_handler boolean,
  failure_handler text collate "C",
  failure_handler_error text,
  failure_handler_error_detail text,
  large_payload text,
  large_result text
);
create index on holdfast_guard.jobs (state, namespace, name, due_at, id);
create index on holdfast_guard.jobs (parent, state) where parent is not null;
create index on holdfast_guard.jobs (expires_at) where expires_at is not null;
create index on holdfast_guard.jobs (namespace, name, check_at) where check_at is not null;
create index on holdfast_guard.jobs (ordering_hash, state, ticket, position) where ticket is not null;
create unique index on holdfast_guard.jobs (has_key, ordering_hash) where has_key is not null;
create unique index on holdfast_guard.jobs (unique_hash) where unique_hash is not null;

create sequence holdfast_guard.tickets;

create table holdfast_guard.workers (
  key uuid primary key,
  namespace text collate "C",
  holder text,
  names text,
  expires_at timestamptz
);

create table holdfast_guard.schedules (
  key uuid primary key,
  namespace text collate "C",
  name text collate "C",
  cron text,
  time_zone text,
  next_at timestamptz,
  decided_at timestamptz,
  paused_at timestamptz,
  defined_by uuid,
  revision bigint,
  updated_at timestamptz
);

create table holdfast_guard.effects (
  key uuid primary key,
  namespace text collate "C",
  id text collate "C",
  state text collate "C",
  version uuid,
  payload text,
  payload_hash uuid,
  call_id uuid,
  calls bigint,
  holder text,
  retryable_until timestamptz,
  has_store boolean,
  error text,
  error_detail text,
  has_happened boolean,
  response text,
  responded_by uuid,
  response_hash uuid,
  late_responses text,
  has_unseen_response boolean,
  result text,
  job_name text collate "C",
  job_id text collate "C",
  job_enqueue_id uuid,
  first_called_at timestamptz,
  called_at timestamptz,
  deadline_at timestamptz,
  updated_at timestamptz,
  retention_ms bigint,
  expires_at timestamptz
);
create index on holdfast_guard.effects (expires_at);

create table holdfast_guard.idempotency_keys (
  key uuid primary key,
  namespace text collate "C",
  id text collate "C",
  payload_hash uuid,
  result text,
  expires_at timestamptz
);
create index on holdfast_guard.idempotency_keys (expires_at);

create table holdfast_guard.barrier (slot integer primary key);

-- Returns `value` after making this transaction's commit wait for the synchronous standby, if there is one. A commit whose own
-- wait was interrupted is visible even though a failover would lose it. The standby applies commits in order, so once it confirms
-- this one, it also has everything that this transaction has read.
-- A connection keeps waiting after its client has given up. Because there are only eight rows, at most eight connections pile up
-- here while the standby is down, and the other callers get a lock timeout.
create function holdfast_guard.confirm(value json) returns json
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $body$
begin
  if current_setting('synchronous_standby_names') <> '' and not current_setting('transaction_read_only')::boolean then
    insert into holdfast_guard.barrier values (pg_backend_pid() % 8) on conflict (slot) do update set slot = excluded.slot;
  end if;
  return value;
end
$body$;

-- Sets up a transaction that has no fencing token to check.
create function holdfast_guard.begin_callback(idle_ms integer) returns text
language plpgsql security definer set search_path = pg_catalog, pg_temp as $body$
declare
  -- An assignment is much cheaper than `perform`, which plans and runs a query.
  settings text := holdfast_guard.set_timeouts(idle_ms);
begin
  return holdfast_guard.transaction_handle();
end
$body$;

-- Finds an advisory lock's holder if it's waiting for its client in the middle of a statement,
-- where the idle timeout doesn't apply. `progress` changes whenever the client requests or sends
-- more rows.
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

-- Joins the results of statements into a JSON array. Routines call this last, because one of their statements may have waited for
-- a breaking upgrade. Such an upgrade retires this function, which stops the call before it can commit.
create function holdfast_guard.to_results(results text[]) returns text
language plpgsql set search_path = pg_catalog, pg_temp as $body$
begin
  return '[' || array_to_string(results, ',') || ']';
end
$body$;

-- Takes the advisory lock for a tag, waiting for any transaction that holds it. Idempotency keys
-- and effects have no newer holder to evict a paused one, so this function terminates a holder that
-- has stalled for its entire idle timeout. Like evict_older_holders, it runs with the caller's privileges.
create function holdfast_guard.hold_tag(tag text, idle_ms integer) returns boolean
language plpgsql set search_path = pg_catalog, pg_temp set lock_timeout = '1s' as $body$
declare
  key bigint := hashtextextended(tag, 1219);
  -- As with transaction locks, this lock only exists to publish the idle timeout in pg_locks.
  is_published boolean := pg_try_advisory_xact_lock_shared(1215, idle_ms);
  stalled record;
begin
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

-- Terminates the transaction with this tag. We can't go by process ID, because a pooler reuses the
-- connection for other clients.
create function holdfast_guard.evict(tag text) returns boolean
language plpgsql set search_path = pg_catalog, pg_temp as $body$
begin
  perform holdfast_guard.terminate(pid) from pg_locks
  where locktype = 'advisory' and objsubid = 1 and (classid::bigint << 32 | objid::bigint) = hashtextextended(tag, 1219)
    and database = (select oid from pg_database where datname = current_database());
  return true;
exception when insufficient_privilege then
  return false;
end
$body$;

-- The next four routines are the fast path for the most frequent statements, because each connection caches their plans.
-- `job-routines.ts` lists the columns that they support. A column that's neither set nor in `cleared` keeps its value in place,
-- so a large payload isn't copied.

-- Inserts or updates rows with different keys in one statement, and returns the keys that it wrote. Only `run` calls this, and
-- its settings apply. There are no joins, because a plan that was cached while the table was empty would scan all of it.
create function holdfast_guard.write_rows(request jsonb) returns json
language plpgsql set search_path = pg_catalog, pg_temp as $body$
declare
  given jsonb := request -> 'given';
  keys uuid[] := request ->> 'keys';
  written json;
begin
  case request ->> 'action'
  when 'update jobs' then
    with changed as (
      update holdfast_guard.jobs t set (state, commits, commit_id, failures, crashes, updated_at, stalls_at, check_at, progress,
        checkpoint, recent_checkpoints, result, expires_at, payload, large_payload, error, error_detail, check_id, unique_hash) = (
        select coalesce(n.state, t.state), coalesce(n.commits, t.commits), coalesce(n.commit_id, t.commit_id),
          coalesce(n.failures, t.failures), coalesce(n.crashes, t.crashes), coalesce(n.updated_at, t.updated_at),
          coalesce(n.stalls_at, t.stalls_at), coalesce(n.check_at, t.check_at), coalesce(n.progress, t.progress),
          case when 'checkpoint' <> all (cleared) then coalesce(n.checkpoint, t.checkpoint) end,
          case when 'recent_checkpoints' <> all (cleared) then coalesce(n.recent_checkpoints, t.recent_checkpoints) end,
          case when 'result' <> all (cleared) then coalesce(n.result, t.result) end,
          case when 'expires_at' <> all (cleared) then coalesce(n.expires_at, t.expires_at) end,
          case when 'payload' <> all (cleared) then t.payload end,
          case when 'large_payload' <> all (cleared) then t.large_payload end,
          case when 'error' <> all (cleared) then t.error end,
          case when 'error_detail' <> all (cleared) then t.error_detail end,
          case when 'check_id' <> all (cleared) then t.check_id end,
          case when 'unique_hash' <> all (cleared) then t.unique_hash end
        from jsonb_to_record(given -> t.key::text) n (state text, commits bigint, commit_id uuid, failures bigint, crashes bigint,
          updated_at timestamptz, stalls_at timestamptz, check_at timestamptz, progress bigint, checkpoint text,
          recent_checkpoints text, result text, expires_at timestamptz, cleared text[]))
      where key = any (keys)
        and given -> key::text -> 'expected' <@ jsonb_build_object('state', state, 'attempt_id', attempt_id, 'commits', commits)
      returning key)
    select json_agg(key) into written from changed;
  when 'update effects' then
    with changed as (
      update holdfast_guard.effects t set (state, version, responded_by, response_hash, updated_at,
        response, result, expires_at, payload, error_detail) = (
        select coalesce(n.state, t.state), coalesce(n.version, t.version), coalesce(n.responded_by, t.responded_by),
          coalesce(n.response_hash, t.response_hash), coalesce(n.updated_at, t.updated_at),
          case when 'response' <> all (cleared) then coalesce(n.response, t.response) end,
          case when 'result' <> all (cleared) then coalesce(n.result, t.result) end,
          case when 'expires_at' <> all (cleared) then coalesce(n.expires_at, t.expires_at) end,
          case when 'payload' <> all (cleared) then t.payload end,
          case when 'error_detail' <> all (cleared) then t.error_detail end
        from jsonb_to_record(given -> t.key::text) n (state text, version uuid, responded_by uuid, response_hash uuid,
          updated_at timestamptz, response text, result text, expires_at timestamptz, cleared text[]))
      where key = any (keys) and given -> key::text -> 'expected' <@ jsonb_build_object('version', version)
      returning key)
    select json_agg(key) into written from changed;
  -- "on conflict" alone would wait for a transaction that has updated the existing row. "offset" prevents a join. The row type
  -- is resolved in the same statement that locks the table, so it's right even if an upgrade adds a column.
  when 'insert jobs' then
    with added as (
      insert into holdfast_guard.jobs select * from jsonb_populate_recordset(null::holdfast_guard.jobs, given) n
      where not exists (select from holdfast_guard.jobs where key = n.key offset 0) on conflict do nothing returning key)
    select json_agg(key) into written from added;
  when 'insert effects' then
    with added as (
      insert into holdfast_guard.effects select * from jsonb_populate_recordset(null::holdfast_guard.effects, given) n
      where not exists (select from holdfast_guard.effects where key = n.key offset 0) on conflict do nothing returning key)
    select json_agg(key) into written from added;
  end case;
  return coalesce(written, '[]');
end
$body$;

-- Marks the oldest due jobs as running, and returns them without their null columns. Like the generic statement, it returns
-- just their count if they're too large. Only `run` calls this, and its settings apply.
create function holdfast_guard.take_jobs(request jsonb) returns text
language plpgsql set search_path = pg_catalog, pg_temp as $body$
declare
  given jsonb := request -> 'set';
  wanted jsonb := request -> 'where';
  counted integer;
  found_rows text;
begin
  with taken as (
    update holdfast_guard.jobs set attempts = attempts + 1, state = given ->> 'state', attempt_id = (given ->> 'attempt_id')::uuid,
      worker = (given ->> 'worker')::uuid, holder = given ->> 'holder',
      at_most_once = case when failure_handler is null then (given -> 'at_most_once')::boolean else at_most_once end,
      started_at = (given ->> 'started_at')::timestamptz, updated_at = (given ->> 'updated_at')::timestamptz,
      has_failure_handler = coalesce(has_failure_handler, (given -> 'has_failure_handler')::boolean),
      stalls_at = coalesce(stalls_at, (given ->> 'stalls_at')::timestamptz),
      erases_payload = coalesce(erases_payload, (given -> 'erases_payload')::boolean)
    where key = any (array(select key from holdfast_guard.jobs
      where state = wanted ->> 'state' and namespace = wanted ->> 'namespace' and name = wanted ->> 'name'
        and due_at <= (wanted ->> 'due_at')::timestamptz and scheduled_at is null
      order by due_at, id limit (request -> 'limit')::integer for update skip locked))
    returning key, name, id, state, payload, checkpoint, recent_checkpoints, error, enqueue_id, attempt_id, commits, attempts,
      failures, crashes, holder, at_most_once, scheduled_at, started_at, stalls_at, retention_ms, is_awaited, payload_hash,
      ordering_key, ordering_hash, unique_hash, history, erases_payload, has_failure_handler, failure_handler,
      uses_idempotent_for, due_at)
  select count(*), json_strip_nulls(json_agg(taken order by due_at, id)) into counted, found_rows from taken;
  return case when octet_length(found_rows) <= (request -> 'bytesMax')::integer then found_rows else counted::text end;
end
$body$;

-- Starts a job's transaction by tagging it and updating the job's row, if the attempt is still current. The result is what `run`
-- would return for those two statements. Typed arguments are faster to parse than JSON.
create function holdfast_guard.fence_job(tag text, idle_ms integer, if_key uuid, if_state text, if_attempt_id uuid, if_commits bigint,
  to_state text, to_commits bigint, to_commit_id uuid, to_failures bigint, to_crashes bigint, to_checkpoint text,
  to_recent_checkpoints text, to_result text, to_updated_at timestamptz, to_stalls_at timestamptz, to_expires_at timestamptz,
  to_check_at timestamptz, to_progress bigint, cleared text[])
returns text language plpgsql set search_path = pg_catalog, pg_temp set lock_timeout = '1s'
set enable_seqscan = off set plan_cache_mode = force_generic_plan as $body$
declare
  is_held boolean := holdfast_guard.hold_tag(tag, idle_ms);
begin
  if current_setting('synchronous_commit') = 'off' then perform set_config('synchronous_commit', 'on', true); end if;
  update holdfast_guard.jobs set state = coalesce(to_state, state), commits = coalesce(to_commits, commits),
    commit_id = coalesce(to_commit_id, commit_id), failures = coalesce(to_failures, failures), crashes = coalesce(to_crashes, crashes),
    updated_at = coalesce(to_updated_at, updated_at), stalls_at = coalesce(to_stalls_at, stalls_at),
    check_at = coalesce(to_check_at, check_at), progress = coalesce(to_progress, progress),
    checkpoint = case when 'checkpoint' <> all (cleared) then coalesce(to_checkpoint, checkpoint) end,
    recent_checkpoints = case when 'recent_checkpoints' <> all (cleared) then coalesce(to_recent_checkpoints, recent_checkpoints) end,
    result = case when 'result' <> all (cleared) then coalesce(to_result, result) end,
    expires_at = case when 'expires_at' <> all (cleared) then coalesce(to_expires_at, expires_at) end,
    payload = case when 'payload' <> all (cleared) then payload end,
    large_payload = case when 'large_payload' <> all (cleared) then large_payload end,
    error = case when 'error' <> all (cleared) then error end,
    error_detail = case when 'error_detail' <> all (cleared) then error_detail end,
    check_id = case when 'check_id' <> all (cleared) then check_id end,
    unique_hash = case when 'unique_hash' <> all (cleared) then unique_hash end
  -- "is true" keeps the planner from using the index on `state`.
  where key = if_key and (state = if_state) is true and attempt_id = if_attempt_id and commits = if_commits;
  return holdfast_guard.to_results(array[is_held::text, found::integer::text]);
end
$body$;

-- Like fence_job, for the transaction of `withIdempotencyKey`.
create function holdfast_guard.insert_idempotency_key(tag text, idle_ms integer, new_key uuid, new_namespace text, new_id text,
  new_payload_hash uuid, new_result text, new_expires_at timestamptz)
returns text language plpgsql set search_path = pg_catalog, pg_temp set lock_timeout = '1s' as $body$
declare
  is_held boolean := holdfast_guard.hold_tag(tag, idle_ms);
begin
  if current_setting('synchronous_commit') = 'off' then perform set_config('synchronous_commit', 'on', true); end if;
  insert into holdfast_guard.idempotency_keys (key, namespace, id, payload_hash, result, expires_at)
  values (new_key, new_namespace, new_id, new_payload_hash, new_result, new_expires_at) on conflict do nothing;
  return holdfast_guard.to_results(array[is_held::text, found::integer::text]);
end
$body$;

-- Runs an insert in the application's transaction, and returns how many rows it added. Above read committed, "on conflict do
-- nothing" raises an error if the existing row is newer than the transaction's snapshot. We catch that error, so that a duplicate
-- doesn't abort the transaction. The other serialization failures come with a detail message, and the application has to see those.
create function holdfast_guard.insert_unique(statement text) returns bigint
language plpgsql set search_path = pg_catalog, pg_temp as $body$
declare
  added bigint;
  detail text;
begin
  if current_setting('transaction_isolation') = 'read committed' then
    -- An exception block starts a subtransaction, which is worth avoiding.
    execute statement;
    get diagnostics added = row_count;
    return added;
  end if;
  begin
    execute statement;
    get diagnostics added = row_count;
    return added;
  exception when serialization_failure then
    get stacked diagnostics detail = pg_exception_detail;
    if detail <> '' then raise; end if;
    return 0;
  end;
end
$body$;

-- Runs statements on the job tables, and returns a JSON array with each query's value and each
-- write's row count. A statement can also be a JSON request for write_rows or take_jobs.
--
-- Switching roles grants nothing extra, because this runs with the caller's privileges. The lock
-- timeout is short and the caller retries, so that waiters don't exhaust the pool. We force index
-- scans because a queue's statistics are always out of date.
create function holdfast_guard.run(statements text[], other_role text, row_wait text default null) returns text
language plpgsql set search_path = pg_catalog, pg_temp set lock_timeout = '1s'
set enable_seqscan = off set enable_bitmapscan = off set enable_sort = off set jit = off
set plan_cache_mode = force_generic_plan as $body$
declare
  saved_role text := current_setting('role');
  results text[] := '{}';
  statement text;
  result text;
begin
  if row_wait is not null then result := set_config('lock_timeout', row_wait, true); end if;
  if other_role <> saved_role then result := set_config('role', other_role, true); end if;
  -- Commit durably. If a crash lost the record that an effect had started, its external call could
  -- be made twice.
  if current_setting('synchronous_commit') = 'off' then result := set_config('synchronous_commit', 'on', true); end if;
  foreach statement in array statements loop
    if starts_with(statement, '{"action":"take jobs"') then
      result := holdfast_guard.take_jobs(statement::jsonb);
    elsif starts_with(statement, '{') then
      result := holdfast_guard.write_rows(statement::jsonb);
    elsif starts_with(statement, 'select') or starts_with(statement, 'with') then
      execute statement into result;
    else
      execute statement;
      get diagnostics result = row_count;
    end if;
    results := results || coalesce(result, 'null');
  end loop;
  if other_role <> saved_role then result := set_config('role', saved_role, true); end if;
  return holdfast_guard.to_results(results);
end
$body$;
