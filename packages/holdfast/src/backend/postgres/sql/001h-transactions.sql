-- Transaction locks: a transaction of the application holds a name until it ends, without a lock request and without a token.
-- It has the advisory lock of the name in exclusive mode. The guard's transactions under a lease have it in shared mode.

create function holdfast.advisory_key(queue text) returns bigint language sql immutable as $$
  select pg_catalog.hashtextextended(queue, 1214)
$$;

-- Takes names for the calling transaction, in the given order, and returns this backend's ID. It writes
-- nothing. Returns null, and holds nothing, if a name has lock requests, or if they are not all free within `wait_ms`.
create function holdfast.hold_names(queues text[], wait_ms integer, idle_ms integer) returns text language plpgsql
set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
declare
  queue text;
  left_ms integer;
  usual_wait text;
  found_backend_id text;
  ignored text;
begin
  -- Above "read committed", and on a standby, the search for lock requests would miss the newest ones.
  if current_setting('transaction_isolation') <> 'read committed' or pg_is_in_recovery() then return null; end if;
  foreach queue in array queues loop
    if not pg_try_advisory_xact_lock(holdfast.advisory_key(queue)) then
      left_ms := wait_ms - 1000 * extract(epoch from clock_timestamp() - statement_timestamp());
      if left_ms <= 0 or exists (select from holdfast.lock_request where name = queue and state >= 'held') then
        raise lock_not_available;
      end if;
      usual_wait := current_setting('lock_timeout');
      ignored := set_config('lock_timeout', left_ms::text, true);
      ignored := pg_advisory_xact_lock(holdfast.advisory_key(queue));
      ignored := set_config('lock_timeout', usual_wait, true);
    end if;
    -- This statement has a new snapshot. A lock request that it misses finds the advisory lock taken, and waits.
    select backend_id into found_backend_id from holdfast.meta
    where not exists (select from holdfast.lock_request where name = queue and state >= 'held');
    if not found then raise lock_not_available; end if;
  end loop;
  -- This lock only publishes `idle_ms` in pg_locks. Waiters read there how long this transaction may stall; see
  -- `end_if_stalled`.
  if idle_ms > 0 then ignored := pg_try_advisory_xact_lock_shared(1215, idle_ms); end if;
  return found_backend_id;
exception when lock_not_available then
  -- The end of the subtransaction releases the advisory locks.
  return null;
end $$;
