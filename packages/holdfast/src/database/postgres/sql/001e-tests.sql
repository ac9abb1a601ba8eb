-- Grants from an in-memory test backend get separate high-water marks (see `test-backend-id.ts`),
-- in a namespace that starts with "~memory-". This function runs before such a grant's token is
-- checked.
create function holdfast_guard.begin_test(mark text, lock text, is_writer boolean, wait_ms integer) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $body$
declare
  key bigint := hashtextextended(lock, 1214);
  saved_timeout text := current_setting('lock_timeout');
begin
  if mark not like '.holdfast/test//~memory-%' then
    raise exception using errcode = 'HF004', message = format('%L isn''t a test backend''s high-water mark.', mark);
  end if;
  perform set_config('lock_timeout', wait_ms::text, true);
  -- Create the mark up front to bypass the floor, which comes from the application's tokens and
  -- only applies to locks without a mark.
  insert into holdfast_guard.mark (resource) values (begin_test.mark) on conflict do nothing;
  if found and current_setting('transaction_isolation') = 'read committed' then
    delete from holdfast_guard.mark where ctid = any (array(select m.ctid from holdfast_guard.mark m
      where m.resource like '.holdfast/test//%' and m.at < now() - interval '1 day' for update skip locked));
    delete from holdfast_guard.namespace_backend where ctid = any (array(select a.ctid from holdfast_guard.namespace_backend a
      where a.namespace like '~memory-%' and a.at < now() - interval '1 day' for update skip locked));
  end if;
  -- Act like a transaction lock, so that the application's transactions wait and protected tables
  -- accept the writes.
  if is_writer then
    perform pg_advisory_xact_lock(key);
    perform set_config('holdfast.held', concat(current_setting('holdfast.held', true), '<', key, '>'), true);
  end if;
  perform set_config('lock_timeout', saved_timeout, true);
  return true;
end
$body$;
