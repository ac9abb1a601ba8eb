-- Views for operators. They hide expired sessions, whose rows remain until some client's next
-- request removes them.

create view holdfast.holders as
select c.name, c.token, coalesce(c.mode ->> 'permits' || ' permits', c.mode #>> '{}') as mode,
  s.identity ->> 'holder' as holder, s.identity ->> 'host' as host, (s.identity ->> 'pid')::bigint as pid,
  c.held_since as since, d.expires, c.value, c.session
from holdfast.lock_request c join holdfast.session s on s.id = c.session join holdfast.deadline d on d.session = c.session
where c.state = 'held' and d.expires > now();

create view holdfast.waiters as
select c.name, row_number() over (partition by c.name order by c.token) as position,
  coalesce(c.mode ->> 'permits' || ' permits', c.mode #>> '{}') as mode,
  s.identity ->> 'holder' as holder, s.identity ->> 'host' as host, (s.identity ->> 'pid')::bigint as pid,
  c.since, d.expires, c.session
from holdfast.lock_request c join holdfast.session s on s.id = c.session join holdfast.deadline d on d.session = c.session
where c.state = 'waiting' and d.expires > now();

-- `client/schedule/record.ts` describes these records.
create view holdfast.lock_schedules as
with stored as materialized (
  select regexp_match(key, '^(.*)[.]holdfast/schedule/([^/]+)$') as parts, value::json as state
  from holdfast.record where key ~ '[.]holdfast/schedule/[^/]+$'
)
select parts[1] as namespace, replace(replace(parts[2], '%2F', '/'), '%25', '%') as name,
  state ->> 'cron' as cron, state ->> 'timeZone' as time_zone,
  to_timestamp((state ->> 'nextMs')::float8 / 1000) as next,
  to_timestamp((state ->> 'lastCompletedMs')::float8 / 1000) as last_completed,
  to_timestamp((state #>> '{lastRun,scheduledAtMs}')::float8 / 1000) as last_scheduled_at,
  state #>> '{lastRun,state}' as last_state, state #>> '{lastRun,error}' as last_error
from stored;
