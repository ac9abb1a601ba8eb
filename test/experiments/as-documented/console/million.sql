-- A million jobs, as a busy shop would have them after a day: mostly completed, with a backlog, and a few that failed.

-- Computes a row's key with the same hash that the library's `toKey` uses.
create function pg_temp.to_key(variadic parts text[]) returns uuid language sql immutable as $$
  select overlay(overlay(left(encode(sha256(string_agg(convert_to(part, 'utf8'), '\x00'::bytea order by at)), 'hex'), 32)
    placing '4' from 13) placing '8' from 17)::uuid
  from unnest(parts) with ordinality as given (part, at)
$$;

with kinds (name, prefix, state, total, typical_ms, error) as (values
  ('send-email', 'email/', 'completed', 380000, 180, null),
  ('sync-account', 'event/', 'completed', 200000, 450, null),
  ('deliver-webhook', 'webhook/', 'completed', 120000, 320, null),
  ('resize-image', 'upload/', 'completed', 50000, 2400, null),
  ('charge-invoice', 'invoice/', 'completed', 50000, 900, null),
  ('send-email', 'newsletter/', 'waiting', 70000, null, null),
  ('resize-image', 'import/', 'waiting', 10000, null, null),
  ('sync-account', 'backfill/', 'queued', 40000, null, null),
  ('send-email', 'reminder/', 'delayed', 60000, null, null),
  ('deliver-webhook', 'hook/', 'failed', 7000, 5000, 'Error: POST https://hooks.example.com/orders returned 503'),
  ('resize-image', 'photo/', 'failed', 1000, 700, 'Error: Input buffer contains unsupported image format'),
  ('send-email', 'trial/', 'cancelled', 6000, null, null),
  ('sync-account', 'change/', 'skipped', 6000, null, null),
  ('sync-account', 'webhook-event/', 'running', 8, null, null),
  ('resize-image', 'banner/', 'running', 4, null, null)
), planned as (
  select kinds.*, n, prefix || n as id, state in ('completed', 'failed', 'running') as has_run,
    -- The load rises and falls every few minutes.
    date_trunc('milliseconds', now() + interval '1 second' * case
      when state = 'delayed' then 3600 + n
      when state in ('waiting', 'queued') then -20 - 30.0 * n / total
      when state = 'running' then -n
      else -10 - age - 45 * sin(age / 70) end) as due_at,
    date_trunc('milliseconds', interval '1 millisecond' * typical_ms * (0.4 + random() + 6 * random() ^ 12)) as took,
    case when name = 'sync-account' then 'account/' || case when state = 'running' then n when n % 2 = 0 then 7 else n % 20000 end end as ordering_key
  from kinds, generate_series(1, total) as n, lateral (select 86400.0 * (total - n + random()) / total as age) as spread
)
insert into holdfast_guard.jobs (key, namespace, name, id, state, enqueued_at, due_at, started_at, updated_at, expires_at, payload, error, error_detail,
  attempts, failures, crashes, commits, worker, holder, at_most_once, retention_ms, ordering_key, ordering_hash, has_key, ticket, position,
  coalesced_into, parent, parent_name, parent_id)
select pg_temp.to_key('', name, id), '', name, id, state, least(due_at, date_trunc('milliseconds', now())), due_at,
  case when has_run then due_at + interval '12 ms' end,
  least(date_trunc('milliseconds', now()), due_at + interval '12 ms' + coalesce(took, '0')),
  case when state in ('completed', 'cancelled', 'skipped') then due_at + interval '7 days' end,
  json_build_object('customerId', n, 'locale', 'en-US')::text, error, error,
  case when state = 'failed' then 4 when has_run then 1 + (n % 23 = 0)::int else 0 end, case when state = 'failed' then 4 else 0 end, 0, 0,
  case when has_run then pg_temp.to_key('worker', (1 + n % 3)::text) end, case when has_run then 'worker-' || 1 + n % 3 end,
  case when has_run then false end, 604800000,
  ordering_key, case when ordering_key is not null then pg_temp.to_key('ordering key', '', name, ordering_key) end,
  case when state = 'running' and ordering_key is not null then true end,
  case when ordering_key is not null then n end, case when ordering_key is not null then 0 end,
  case when state = 'skipped' then 'event/' || n end,
  case when name = 'charge-invoice' then pg_temp.to_key('', 'bill-customers', 'january') end,
  case when name = 'charge-invoice' then 'bill-customers' end, case when name = 'charge-invoice' then 'january' end
from planned order by due_at;

insert into holdfast_guard.effects (key, namespace, id, state, version, call_id, calls, holder, has_store, response_hash, responded_by, result,
  job_name, job_id, first_called_at, called_at, deadline_at, updated_at, retention_ms, expires_at)
select pg_temp.to_key('', 'charge/' || id), '', 'charge/' || id, 'completed', key, key, 1, holder, true, key, key, '{"paid":true}',
  name, id, started_at, started_at, updated_at, updated_at, retention_ms, expires_at
from holdfast_guard.jobs where name = 'charge-invoice';

-- These workers only exist as rows, so the backlog stays as it is.
insert into holdfast_guard.workers (key, namespace, holder, names, expires_at)
select pg_temp.to_key('worker', n::text), '', 'worker-' || n,
  json_agg(json_build_object('name', name, 'isSchedule', false, 'hasFailureHandler', false))::text, now() + interval '1 day'
from generate_series(1, 3) as n,
  unnest(array['send-email', 'sync-account', 'deliver-webhook', 'resize-image', 'charge-invoice']) as name
group by n;
