-- The grants of a test's backend in memory have marks of their own (`test-backend-id.ts`), in a namespace that begins with
-- "~memory-". This function runs before the admission of such a grant.
create function holdfast_guard.begin_test(mark text, lock text, is_writer boolean, wait_ms integer) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $body$
declare
  key bigint := hashtextextended(lock, 1214);
  usual_wait text := current_setting('lock_timeout');
begin
  if mark not like '.holdfast/test//~memory-%' then
    raise exception using errcode = 'HF004', message = format('%L is not the mark of a test', mark);
  end if;
  perform set_config('lock_timeout', wait_ms::text, true);
  -- The floor only applies to a name without a mark, and comes from tokens of the application.
  insert into holdfast_guard.mark (resource) values (begin_test.mark) on conflict do nothing;
  if found and current_setting('transaction_isolation') = 'read committed' then
    delete from holdfast_guard.mark where ctid = any (array(select m.ctid from holdfast_guard.mark m
      where m.resource like '.holdfast/test//%' and m.at < now() - interval '1 day' for update skip locked));
    delete from holdfast_guard.namespace_backend where ctid = any (array(select a.ctid from holdfast_guard.namespace_backend a
      where a.namespace like '~memory-%' and a.at < now() - interval '1 day' for update skip locked));
  end if;
  -- As with a transaction lock, the transactions of the application wait meanwhile, and protected tables admit the writes.
  if is_writer then
    perform pg_advisory_xact_lock(key);
    perform set_config('holdfast.held', concat(current_setting('holdfast.held', true), '<', key, '>'), true);
  end if;
  perform set_config('lock_timeout', usual_wait, true);
  return true;
end
$body$;
