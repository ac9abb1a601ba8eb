/**
 * The functions that read, and the one that removes compacted history, as SQL text for one schema.
 *
 * Each function runs in one snapshot, so the revision in an answer belongs to its data. See `procedures.ts`
 * for why these are functions and how they are named.
 */
import { CLOCK_REVISION, HEAD, newestRevision } from './procedures.ts';

/**
 * The size of the largest revision that watches can read, including previous values. It is limited because
 * all watches of a process wait during the read.
 */
export const REVISION_BYTES_MAX: number = 16 * 2 ** 20;
/** The bytes counted for each log entry in addition to its key and values. */
const ENTRY_BYTES = 100;

/**
 * The start of each function. Refuses to run on a standby, and on a store that is older than the client has
 * seen. In a new incarnation (`procedures.ts`) it answers `moved`. The client then sends a write, which
 * raises the era.
 */
const enter = (s: string): string => `
  if pg_is_in_recovery() then return '{"standby":true}'; end if;
  select * into m from ${s}.meta;
  ${newestRevision(s)}
  if seen is not null and (m.cluster <> (seen->>0)::bigint
      or (m.era, m.revision) < ((seen->>1)::int, (seen->>2)::bigint)) then
    if m.incarnation <> ${s}.incarnation_v4() then return '{"moved":true}'; end if;
    return '{"regressed":["' || m.cluster || '",' || m.era || ',' || m.revision
      || ',' || ${CLOCK_REVISION} || ']}';
  end if;
  select extract(epoch from min(l.expires) - clock_timestamp()) * 1000 into due from ${s}.leases l;`;

const read = (s: string): string => `
create or replace function ${s}.read_v4(batch jsonb) returns text
language plpgsql stable as $f$
declare
  m ${s}.meta; seen jsonb := batch->'seen'; due numeric; item jsonb; ok boolean; ops jsonb;
  answer text; answers text[] := '{}'; pieces text[]; held ${s}.leases; pages bigint;
begin${enter(s)}
  for i in 0 .. jsonb_array_length(batch->'items') - 1 loop
    item := batch->'items'->i;
    case item->>'o'
    when 'r' then
      answer := case when jsonb_exists(item, 'v')
        then ${s}.check_v4(jsonb_build_array(item), m.revision, m.compacted, now()) end;
      if answer is null then answer := ${s}.range_v4(item, m.revision); end if;
    when 'txn' then
      select x.ok, x.ops into ok, ops from ${s}.choose_v4(item) x;
      answer := ${s}.check_v4(ops, m.revision, m.compacted, now());
      if answer is null then
        pieces := '{}';
        for j in 0 .. jsonb_array_length(ops) - 1 loop
          pieces := array_append(pieces, ${s}.range_v4(ops->j, m.revision));
        end loop;
        answer := array_to_string(pieces, ',');
        answer := '{"ok":' || ok || ',"h":' || m.revision || ',"o":[' || answer || ']}';
      end if;
    when 'lease' then
      select * into held from ${s}.leases x where x.id = (item->>'id')::bigint
        and x.expires > clock_timestamp();
      if not found then answer := '{"e":"lease-not-found"}';
      else
        answer := '{"ttl":' || held.ttl_ms || ',"left":'
          || round(extract(epoch from held.expires - clock_timestamp()) * 1000);
        if jsonb_exists(item, 'keys') then
          select answer || ',"keys":[' || coalesce(string_agg('"' || encode(k.key, 'hex') || '"', ','
            order by k.key), '') || ']' into answer from ${s}.live k
            where k.lease = held.id and k.lease <> 0;
        end if;
        answer := answer || '}';
      end if;
    when 'leases' then
      select '{"ids":[' || coalesce(string_agg('"' || x.id || '"', ',' order by x.expires, x.id), '')
        || ']}' into answer from ${s}.leases x where x.expires > clock_timestamp();
    when 'status' then
      select sum(pg_total_relation_size(c.oid)) into pages from pg_class c
        join pg_namespace n on n.oid = c.relnamespace
        where n.nspname = '${s}' and c.relkind = 'r';
      answer := '{"size":' || pages || ',"alarms":' || m.alarms || ',"version":"'
        || current_setting('server_version_num') || '"}';
    end case;
    answers := array_append(answers, answer);
  end loop;
  return ${HEAD} || ',"a":[' || array_to_string(answers, ',') || ']}';
end $f$;`;

/**
 * Returns log entries after a revision, and in `upto` the last revision that is complete. The number of
 * rows that it reads and the size of the answer are limited. If a single revision is too large, it returns
 * only the lowest and the highest key of that revision.
 */
const poll = (s: string): string => `
create or replace function ${s}.poll_v4(request jsonb) returns text
language plpgsql stable as $f$
declare
  m ${s}.meta; seen jsonb := request->'seen'; due numeric;
  since bigint := (request->>'after')::bigint; upto bigint; edge bigint; opening bigint;
  fit bigint; last bigint; lows bytea[]; highs bytea[]; events text; bytes_max int := 1000000;
  first_weight bigint;
begin${enter(s)}
  upto := least(coalesce((request->>'upto')::bigint, m.revision), m.revision);
  if since + 1 < m.compacted then
    return ${HEAD} || ',"lost":true}';
  end if;
  if since >= upto then return ${HEAD} || ',"upto":' || upto || ',"a":[]}'; end if;
  if jsonb_exists(request, 'low') then
    select array_agg(decode(x.v, 'hex') order by x.n) into lows
      from jsonb_array_elements_text(request->'low') with ordinality x(v, n);
    select array_agg(decode(x.v, 'hex') order by x.n) into highs
      from jsonb_array_elements_text(request->'high') with ordinality x(v, n);
  end if;
  select g.revision into edge from ${s}.log g where g.revision > since and g.revision <= upto
    order by g.revision, g.sub offset 10000 limit 1;
  if edge is not null then
    select min(g.revision) into opening from ${s}.log g where g.revision > since;
    upto := greatest(edge - 1, opening);
  end if;
  select max(w.revision) filter (where w.weight <= bytes_max), min(w.revision), max(w.revision), min(w.weight)
    into fit, opening, last, first_weight from (
      select g.revision, sum(${ENTRY_BYTES} + octet_length(g.key) + octet_length(g.value) + coalesce((
          select octet_length(b.key) + octet_length(b.value) from ${s}.log b
          where jsonb_exists(request, 'pk') and b.key = g.key and b.revision < g.revision
          order by b.revision desc limit 1), 0))
        over (order by g.revision) as weight
      from (select * from ${s}.log g where g.revision > since and g.revision <= upto and (lows is null or exists (
          select from unnest(lows, highs) r(low, high) where g.key >= r.low and g.key < r.high))
        order by g.revision, g.sub limit ${Math.ceil(REVISION_BYTES_MAX / ENTRY_BYTES)}) g) w;
  if first_weight > ${REVISION_BYTES_MAX} then
    select '["' || min(encode(g.key, 'hex') collate "C") || '","' || max(encode(g.key, 'hex') collate "C") || '"]'
      into events from ${s}.log g where g.revision = opening;
    return ${HEAD} || ',"upto":' || opening || ',"a":[],"skipped":' || events || '}';
  end if;
  if last > coalesce(fit, 0) then upto := coalesce(fit, opening); end if;
  select string_agg('[' || g.revision || ',' || g.deleted::int || ',"' || encode(g.key, 'hex')
      || '","' || encode(g.value, 'hex') || '",' || g.created || ',' || g.version || ',"' || g.lease
      || '"' || coalesce(',' || p.kv, '') || ']', ',' order by g.revision, g.sub)
    into events from ${s}.log g
    left join lateral (
      select '["' || encode(b.key, 'hex') || '","' || encode(b.value, 'hex') || '",' || b.created
        || ',' || b.revision || ',' || b.version || ',"' || b.lease || '"]' as kv
      from (select * from ${s}.log b where b.key = g.key and b.revision < g.revision
            order by b.revision desc limit 1) b
      where not b.deleted) p on jsonb_exists(request, 'pk')
    where g.revision > since and g.revision <= upto and (lows is null or exists (
      select from unnest(lows, highs) r(low, high) where g.key >= r.low and g.key < r.high));
  return ${HEAD} || ',"upto":' || upto || ',"a":[' || coalesce(events, '') || ']}';
end $f$;`;

/**
 * Removes some of the compacted history: versions that were replaced at or before the compact revision, and
 * deletions before it. Changes at the compact revision stay, because a watch may start there. This needs no
 * lock on the row `meta`, because no request can read the removed entries.
 */
const tidy = (s: string): string => `
create or replace function ${s}.tidy_v4() returns text
language plpgsql volatile as $f$
declare bound bigint; low bigint; high bigint;
begin
  -- One client at a time. Every user of the database could hold an advisory lock.
  select t.tidied into low from ${s}.tidied t for update skip locked;
  if not found then return 'busy'; end if;
  select m.compacted into bound from ${s}.meta m;
  select max(x.revision) into high from (
    select g.revision from ${s}.log g where g.revision > low and g.revision <= bound
    order by g.revision limit 2000) x;
  if high is null then return 'done'; end if;
  delete from ${s}.log d using ${s}.log n
    where n.revision > low and n.revision <= high and d.key = n.key and d.revision < n.revision;
  delete from ${s}.log d
    where d.revision > low and d.revision <= high and d.revision < bound and d.deleted;
  update ${s}.tidied set tidied = least(high, bound - 1);
  return case when high >= bound then 'done' else 'more' end;
end $f$;`;

export function queries(schema: string): string {
  return [read, poll, tidy].map((make) => make(schema)).join('\n');
}
