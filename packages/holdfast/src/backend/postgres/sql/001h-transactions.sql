-- Transaction locks let an application's transaction hold a lock name until it commits or rolls
-- back, without a lock request or fencing token. The transaction takes the name's advisory lock in
-- exclusive mode. Guarded transactions that run under a lease take it in shared mode.

create function holdfast.advisory_key(queue text) returns bigint language sql immutable as $$
  select pg_catalog.hashtextextended(queue, 1214)
$$;

-- Locks the names for the calling transaction, in the given order, and returns the backend ID. It
-- doesn't write anything. If any name has lock requests, or the names can't all be locked within
-- `wait_ms`, it returns null and keeps nothing locked. `label` is a flat list of
-- two-part advisory lock keys that describe the locks to operators (see `read_label`).
create function holdfast.hold_names(queues text[], label integer[], wait_ms integer, idle_ms integer) returns text language plpgsql
set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
declare
  queue text;
  left_ms integer;
  saved_timeout text;
  found_backend_id text;
  ignored text;
  is_taken boolean;
begin
  -- On a standby, or with isolation stricter than read committed, we could miss new lock requests.
  if current_setting('transaction_isolation') <> 'read committed' or pg_is_in_recovery() then return null; end if;
  foreach queue in array queues loop
    if not pg_try_advisory_xact_lock(holdfast.advisory_key(queue)) then
      left_ms := wait_ms - 1000 * extract(epoch from clock_timestamp() - statement_timestamp());
      if left_ms <= 0 or exists (select from holdfast.lock_request where name = queue and state >= 'held') then
        raise lock_not_available;
      end if;
      saved_timeout := current_setting('lock_timeout');
      ignored := set_config('lock_timeout', left_ms::text, true);
      ignored := pg_advisory_xact_lock(holdfast.advisory_key(queue));
      ignored := set_config('lock_timeout', saved_timeout, true);
    end if;
    -- This statement gets a fresh snapshot. Any lock request too new for it to see will find the
    -- advisory lock taken and wait.
    select backend_id into found_backend_id from holdfast.meta
    where not exists (select from holdfast.lock_request where name = queue and state >= 'held');
    if not found then raise lock_not_available; end if;
  end loop;
  -- This lock's only purpose is to expose `idle_ms` in pg_locks, which tells waiters how long this
  -- transaction is allowed to stall. See `terminate_if_stalled`.
  if idle_ms > 0 then ignored := pg_try_advisory_xact_lock_shared(1215, idle_ms); end if;
  for at in 1 .. cardinality(label) by 2 loop
    is_taken := pg_try_advisory_xact_lock_shared(label[at], label[at + 1]);
  end loop;
  return found_backend_id;
exception when lock_not_available then
  -- Rolling back the subtransaction releases the advisory locks.
  return null;
end $$;
