/**
 * The functions that write, as SQL text for one schema.
 *
 * They run inside the database, so that the row `meta` is locked only during one call, and a paused or slow
 * client never holds the lock. Requests and answers are JSON text. Drivers do not parse it, and it needs no
 * prepared statements, which do not work with a pooler in transaction mode.
 *
 * The names end with the number of the format (`schema.ts`). A later format adds its own functions, so that
 * processes of two versions can share a schema during an upgrade. `../encode.ts` builds the requests and
 * explains their short field names. Bytes are sent as hex digits, and 64-bit numbers as text.
 */
import { SEARCH_PATH } from '../../../base/search-path.ts';
import {
  CLOCK_REVISION_MAX,
  FIRST_MS,
  RESTORE_GAP,
  REVISIONS_PER_DAY,
  REVISIONS_PER_MS,
} from '../../../model/new-history.ts';

import { TXN_BYTES_MAX, weigh } from '../weigh.ts';

/** A batch ends after this time, so that renewals and other processes get the lock. The client sends the rest again. */
const BATCH_MS = 200;

/** An SQL expression for a key as JSON text. `value` is the expression for its value. */
const kv = (row: string, value = `encode(${row}.value, 'hex')`): string =>
  `'["' || encode(${row}.key, 'hex') || '","' || ${value} || '",' || ${row}.created || ',' || ` +
  `${row}.modified || ',' || ${row}.version || ',"' || ${row}.lease || '"]'`;

/**
 * The first fields of every answer. Uses `m`, the row `meta`, and `due`, the time until the next lease
 * expires.
 */
export const HEAD = `'{"h":' || m.revision || ',"era":' || m.era || ',"loss":' || m.loss
    || ',"c":"' || m.cluster || '","compacted":' || m.compacted
    || ',"due":' || coalesce(round(due)::text, 'null')`;

/**
 * Sets the newest revision in `m`, the row `meta`, from the log. Writes only lock that row and rarely update
 * it: while a long transaction keeps the old versions of the row, many updates would slow down all writes.
 */
export const newestRevision = (s: string): string =>
  `m.revision := greatest(m.revision, (select max(g.revision) from ${s}.log g));`;

/**
 * Fixes the query plans. Otherwise they depend on the size of the tables when a connection first used them.
 */
export const PLANNER_SETTINGS: string = ['enable_seqscan', 'enable_bitmapscan', 'jit']
  .map((name) => `set_config('${name}', 'off', true)`)
  .concat(`set_config('plan_cache_mode', 'force_generic_plan', true)`)
  .join(', ');

const compareWith = (left: string, right: string): string =>
  `case sign when '=' then ${left} = ${right} when '!=' then ${left} <> ${right} ` +
  `when '<' then ${left} < ${right} else ${left} > ${right} end`;

/** Chooses the branch of a transaction and of all nested ones, before any of their operations run. */
const choose = (s: string): string => `
create or replace function ${s}.choose_v4(t jsonb, out ok boolean, out ops jsonb)
language plpgsql stable as $f$
declare
  c jsonb; op jsonb; kind text; sign text; low bytea; high bytea; blob bytea; want bigint;
  held boolean; sub_ok boolean; sub_ops jsonb; list jsonb := '[]';
begin
  ok := true;
  for i in 0 .. coalesce(jsonb_array_length(t->'c'), 0) - 1 loop
    c := t->'c'->i; kind := c->>'t'; sign := c->>'r';
    low := decode(c->>'k', 'hex'); high := decode(c->>'e', 'hex');
    if kind = 'value' then
      blob := decode(c->>'v', 'hex');
      select bool_and(${compareWith('l.value', 'blob')}) into held
        from ${s}.live l where l.key >= low and l.key < high;
      ok := coalesce(held, false);
    else
      want := (c->>'v')::bigint;
      select bool_and(${compareWith('n.v', 'want')}) into held
        from (select case kind when 'version' then l.version when 'create' then l.created
                when 'mod' then l.modified else l.lease end as v
              from ${s}.live l where l.key >= low and l.key < high) n;
      ok := coalesce(held, ${compareWith('0', 'want')});
    end if;
    exit when not ok;
  end loop;
  ops := coalesce(case when ok then t->'s' else t->'f' end, '[]');
  if jsonb_exists(t, 'n') then
    for i in 0 .. jsonb_array_length(ops) - 1 loop
      op := ops->i;
      if op->>'o' = 't' then
        select x.ok, x.ops into sub_ok, sub_ops from ${s}.choose_v4(op) x;
        op := jsonb_build_object('o', 't', 'ok', sub_ok, 'ops', sub_ops);
      end if;
      list := list || jsonb_build_array(op);
    end loop;
    ops := list;
  end if;
end $f$;`;

/** Runs all checks that can refuse a branch. Returns the refusal, or null. */
const check = (s: string): string => `
create or replace function ${s}.check_v4(ops jsonb, head bigint, compacted bigint, at_time timestamptz)
returns text language plpgsql stable as $f$
declare op jsonb; fault text; as_of bigint;
begin
  for i in 0 .. jsonb_array_length(ops) - 1 loop
    op := ops->i;
    case op->>'o'
    when 'p' then
      if jsonb_exists(op, 'l') and not exists (
        select from ${s}.leases where id = (op->>'l')::bigint and expires > at_time
      ) then return '{"e":"lease-not-found","l":"' || (op->>'l') || '"}'; end if;
      if (jsonb_exists(op, 'iv') or jsonb_exists(op, 'il')) and not exists (
        select from ${s}.live where key = decode(op->>'k', 'hex')
      ) then return '{"e":"key-not-found"}'; end if;
    when 'r' then
      as_of := coalesce((op->>'v')::bigint, 0);
      if as_of > head then return '{"e":"future-revision","v":' || as_of || '}'; end if;
      if as_of > 0 and as_of < compacted then return '{"e":"compacted","v":' || as_of || '}'; end if;
    when 't' then
      fault := ${s}.check_v4(op->'ops', head, compacted, at_time);
      if fault is not null then return fault; end if;
    else null;
    end case;
  end loop;
  return null;
end $f$;`;

const FILTERS =
  'h.modified >= min_mod and h.created >= min_create and ' +
  '(max_mod = 0 or h.modified <= max_mod) and (max_create = 0 or h.created <= max_create)';

/**
 * The general read with filters and sort order. `source` selects the current keys, or those of an earlier
 * revision.
 */
const shaped = (source: string): string => `
    select count(*), count(*) filter (where ${FILTERS}) into total, passed from (${source}) h;
    select string_agg(${kv('c', "case when bare then '' else encode(c.value, 'hex') end")}, ',')
      into kvs from (
        select h.* from (${source}) h where ${FILTERS} order by
          turn * case target when 'version' then h.version when 'create' then h.created
            when 'mod' then h.modified else 0 end,
          case when target = 'value' and turn = 1 then h.value end asc,
          case when target = 'value' and turn = -1 then h.value end desc,
          case when target = 'key' and turn = -1 then h.key end desc,
          h.key
        limit nullif(most, 0)) c;`;

/** Reads one range. `fresh` is the revision to which the live keys belong. */
const range = (s: string): string => `
create or replace function ${s}.range_v4(op jsonb, fresh bigint) returns text
language plpgsql stable as $f$
declare
  low bytea := decode(op->>'k', 'hex'); high bytea := decode(op->>'e', 'hex');
  as_of bigint := coalesce((op->>'v')::bigint, 0); most bigint := coalesce((op->>'n')::bigint, 0);
  bare boolean := jsonb_exists(op, 'ko'); target text := coalesce(op->>'t', 'key');
  turn int := case when jsonb_exists(op, 'd') then -1 else 1 end;
  min_mod bigint := 0; max_mod bigint := 0; min_create bigint := 0; max_create bigint := 0;
  total bigint; passed bigint; kvs text;
begin
  if jsonb_exists(op, 'f') then
    min_mod := (op->'f'->>0)::bigint; max_mod := (op->'f'->>1)::bigint;
    min_create := (op->'f'->>2)::bigint; max_create := (op->'f'->>3)::bigint;
  end if;
  if as_of <= 0 or as_of = fresh then
    if jsonb_exists(op, 'co') then
      select count(*) into total from ${s}.live l where l.key >= low and l.key < high;
      passed := 0;
    elsif jsonb_exists(op, 'i') then
      select ${kv('l', "case when bare then '' else encode(l.value, 'hex') end")} into kvs
        from ${s}.live l where l.key = low
        and l.modified >= min_mod and l.created >= min_create
        and (max_mod = 0 or l.modified <= max_mod) and (max_create = 0 or l.created <= max_create);
      passed := (kvs is not null)::int;
      if kvs is not null or not jsonb_exists(op, 'f') then total := passed;
      else select count(*) into total from ${s}.live l where l.key = low; end if;
    elsif jsonb_exists(op, 'f') or jsonb_exists(op, 'd') or target <> 'key' then
${shaped(`select * from ${s}.live l where l.key >= low and l.key < high`)}
    else
      select count(*), string_agg(${kv('l', "case when bare then '' else encode(l.value, 'hex') end")}, ',')
        into passed, kvs
        from (select * from ${s}.live l where l.key >= low and l.key < high
              order by l.key limit nullif(most, 0)) l;
      if most = 0 or passed < most then total := passed;
      else select count(*) into total from ${s}.live l where l.key >= low and l.key < high; end if;
      passed := total;
    end if;
  else
${shaped(`select v.key, v.value, v.created, v.revision as modified, v.version, v.lease from (
        select distinct on (g.key) g.* from ${s}.log g
        where g.key >= low and g.key < high and g.revision <= as_of
        order by g.key, g.revision desc) v where not v.deleted`)}
    if jsonb_exists(op, 'co') then kvs := null; passed := 0; end if;
  end if;
  return '{"r":[' || coalesce(kvs, '') || '],"m":' || (most > 0 and passed > most)::text
    || ',"n":' || total || '}';
end $f$;`;

/** Runs a checked branch at revision `rev`. `sub` counts its changes. */
const run = (s: string): string => `
create or replace function ${s}.run_v4(ops jsonb, rev bigint, inout sub int, out results text)
language plpgsql volatile as $f$
declare
  op jsonb; piece text; k bytea; high bytea; v bytea; own bigint; former ${s}.live; known boolean;
  gone int; gone_kvs text; inner_results text; pieces text[] := '{}';
begin
  for i in 0 .. jsonb_array_length(ops) - 1 loop
    op := ops->i;
    k := decode(op->>'k', 'hex');
    case op->>'o'
    when 'p' then
      select * into former from ${s}.live l where l.key = k;
      known := found;
      v := case when jsonb_exists(op, 'iv') then former.value else decode(op->>'v', 'hex') end;
      own := case when jsonb_exists(op, 'il') then former.lease else coalesce((op->>'l')::bigint, 0) end;
      if known then
        update ${s}.live l set value = v, modified = rev, version = l.version + 1, lease = own
          where l.key = k;
      else
        insert into ${s}.live values (k, v, rev, rev, 1, own);
      end if;
      insert into ${s}.log values (rev, sub, k, false, v,
        case when known then former.created else rev end,
        case when known then former.version + 1 else 1 end, own);
      sub := sub + 1;
      piece := case when known and jsonb_exists(op, 'pk') then '{"p":' || ${kv('former')} || '}' else '{}' end;
    when 'd' then
      high := decode(op->>'e', 'hex');
      with gone_rows as (delete from ${s}.live l where l.key >= k and l.key < high returning l.*),
      noted as (insert into ${s}.log
        select rev, sub + (row_number() over (order by g.key) - 1)::int, g.key, true, '', 0, 0, 0
        from gone_rows g)
      -- A "case" around the aggregate would not keep it from reading the values.
      select count(*), string_agg(${kv('g')}, ',' order by g.key) filter (where jsonb_exists(op, 'pk'))
        into gone, gone_kvs from gone_rows g;
      sub := sub + gone;
      piece := '{"d":' || gone || ',"p":[' || coalesce(gone_kvs, '') || ']}';
    when 'r' then
      piece := ${s}.range_v4(op, 0);
    when 't' then
      select x.sub, x.results into sub, inner_results from ${s}.run_v4(op->'ops', rev, sub) x;
      piece := '{"ok":' || (op->>'ok') || ',"o":[' || inner_results || ']}';
    end case;
    pieces := array_append(pieces, piece);
  end loop;
  results := array_to_string(pieces, ',');
end $f$;`;

/** Ends a lease and deletes its keys in one revision. Returns the newest revision. */
const endLease = (s: string): string => `
create or replace function ${s}.end_lease_v4(lease_id bigint, head bigint) returns bigint
language plpgsql volatile as $f$
declare gone int;
begin
  with gone_rows as (delete from ${s}.live l where l.lease = lease_id and l.lease <> 0 returning l.key)
  insert into ${s}.log
    select head + 1, (row_number() over (order by g.key) - 1)::int, g.key, true, '', 0, 0, 0
    from gone_rows g;
  get diagnostics gone = row_count;
  delete from ${s}.leases where id = lease_id;
  return head + (gone > 0)::int;
end $f$;`;

/** Grants, renews or revokes a lease. */
const applyLease = (s: string): string => `
create or replace function ${s}.lease_v4(item jsonb, inout head bigint, at_time timestamptz,
  out answer text)
language plpgsql volatile as $f$
declare wanted bigint := (item->>'id')::bigint; ttl bigint; ends timestamptz;
begin
  select l.ttl_ms, l.expires into ttl, ends from ${s}.leases l where l.id = wanted;
  if ends <= at_time then
    -- It has expired, and no sweep has ended it yet.
    head := ${s}.end_lease_v4(wanted, head);
    ends := null;
  end if;
  case item->>'o'
  when 'grant' then
    if ends is not null then answer := '{"e":"lease-exists"}'; return; end if;
    ttl := (item->>'ttl')::bigint;
    insert into ${s}.leases values (wanted, ttl, at_time + ttl * interval '1 millisecond');
    answer := '{"ttl":' || ttl || '}';
  when 'alive' then
    if ends is null then answer := '{"e":"lease-not-found"}'; return; end if;
    update ${s}.leases set expires = at_time + ttl * interval '1 millisecond' where id = wanted;
    answer := '{"ttl":' || ttl || '}';
  when 'revoke' then
    if ends is null then answer := '{"e":"lease-not-found"}'; return; end if;
    head := ${s}.end_lease_v4(wanted, head);
    answer := '{}';
  end case;
end $f$;`;

/**
 * Identifies the incarnation of the database by the cluster, the table, and the timeline of the write-ahead
 * log. Restoring a dump creates a new table, and a promotion starts a new timeline. Both can lose the latest
 * changes. The function runs with the rights of the schema's owner, so that all users get the same result.
 */
const incarnation = (s: string): string => `
create or replace function ${s}.incarnation_v4() returns text language plpgsql volatile
security definer set search_path = pg_catalog, pg_temp as $f$
begin
  return (select system_identifier from pg_control_system()) || '/' || '${s}.meta'::regclass::oid
    || '/' || left(pg_walfile_name(pg_current_wal_lsn()), 8);
exception when insufficient_privilege or feature_not_supported or undefined_function then
  return 'unknown/' || '${s}.meta'::regclass::oid || '/00000000';
end $f$;`;

/** The first revision of a history that begins now; see `model/new-history.ts`. */
export const CLOCK_REVISION: string =
  `least(${CLOCK_REVISION_MAX}, floor((extract(epoch from clock_timestamp()) * 1000 - ${FIRST_MS}) ` +
  `* ${REVISIONS_PER_MS}))::bigint`;

/**
 * Begins a new history in `m`, because the latest changes may be lost. New tokens must be above all earlier
 * ones, including those of other histories that began with the same backup.
 *
 * The new revision comes from the clock. After a promotion the leases continue, and their keys may have
 * lower revisions than lost changes, so the era rises, too. A restored store may be older than many
 * promotions. Its leases end, and its new era is at least the number of days since 2020.
 */
const beginHistory = `
    restored := left(m.incarnation, -8) <> left(own, -8);
    m.era := greatest(m.era, (seen->>1)::int);
    if restored and clock_revision > greatest(m.revision, (seen->>2)::bigint) then
      m.era := greatest(m.era, clock_revision / ${REVISIONS_PER_DAY});
    else
      m.era := m.era + 1;
    end if;
    m.revision := greatest(m.revision, (seen->>2)::bigint);
    m.revision := case when clock_revision > m.revision then clock_revision
      else m.revision + ${RESTORE_GAP} end;
    m.loss := clock_revision;
    m.incarnation := own;`;

/** Evaluates as many writes of a batch as fit into `BATCH_MS`. The row `meta` is locked until the commit. */
const evaluate = (s: string): string => `
create or replace function ${s}.evaluate_v4(batch jsonb) returns text
language plpgsql volatile as $f$
declare
  m ${s}.meta; stored ${s}.meta; item jsonb; at_time timestamptz; answer text; answers text[] := '{}';
  ok boolean; ops jsonb; sub int; due numeric;
  lease_id bigint; seen jsonb := batch->'seen'; items jsonb := batch->'items'; own text;
  clock_revision bigint; restored boolean := false;
begin
  if pg_is_in_recovery() then return '{"standby":true}'; end if;
  if current_setting('synchronous_commit') not in ('on', 'remote_apply') then
    perform set_config('synchronous_commit', 'on', true);
  end if;
  select * into m from ${s}.meta for update;
  -- A dump is being restored.
  if not found then return null; end if;
  ${newestRevision(s)}
  stored := m;
  own := ${s}.incarnation_v4();
  at_time := clock_timestamp();
  clock_revision := ${CLOCK_REVISION};
  if m.incarnation <> own then${beginHistory}
  end if;
  if seen is not null and (m.cluster <> (seen->>0)::bigint
      or (m.era, m.revision) < ((seen->>1)::int, (seen->>2)::bigint)) then
    return '{"regressed":[' || '"' || m.cluster || '",' || m.era || ',' || m.revision
      || ',' || clock_revision || ']}';
  end if;
  if restored then
    m.revision := m.revision + 1;
    with gone_rows as (delete from ${s}.live l where l.lease <> 0 returning l.key)
    insert into ${s}.log
      select m.revision, (row_number() over (order by g.key) - 1)::int, g.key, true, '', 0, 0, 0
      from gone_rows g;
    delete from ${s}.leases;
  end if;
  if m.clock > at_time + interval '1 second' then
    -- The clock was set back. A lease must not live longer than one full TTL for it.
    update ${s}.leases l set expires = at_time + l.ttl_ms * interval '1 millisecond'
      where l.expires > at_time + l.ttl_ms * interval '1 millisecond';
  end if;
  for lease_id in select l.id from ${s}.leases l where l.expires <= at_time
    order by l.expires limit 200
  loop
    m.revision := ${s}.end_lease_v4(lease_id, m.revision);
  end loop;
  for i in 0 .. jsonb_array_length(items) - 1 loop
    exit when i > 0 and clock_timestamp() > at_time + interval '${BATCH_MS} ms';
    item := items->i;
    case item->>'o'
    when 'txn' then
      select x.ok, x.ops into ok, ops from ${s}.choose_v4(item) x;
      answer := null;
      if jsonb_exists(item, 'p') and m.alarms & 1 = 1 then answer := '{"e":"no-space"}';
      elsif jsonb_exists(item, 'x') then answer := ${s}.check_v4(ops, m.revision, m.compacted, at_time); end if;
      if answer is null and jsonb_exists(item, 'w') then
        if ${s}.weigh_v4(ops) > ${TXN_BYTES_MAX} then answer := '{"e":"too-large"}'; end if;
      end if;
      if answer is null then
        select x.sub, x.results into sub, answer from ${s}.run_v4(ops, m.revision + 1, 0) x;
        if sub > 0 then m.revision := m.revision + 1; end if;
        answer := '{"ok":' || ok || ',"h":' || m.revision || ',"o":[' || answer || ']}';
      end if;
    when 'compact' then
      if (item->>'v')::bigint <= m.compacted then
        answer := '{"e":"compacted","v":' || (item->>'v') || '}';
      elsif (item->>'v')::bigint > m.revision then
        answer := '{"e":"future-revision","v":' || (item->>'v') || '}';
      else
        m.compacted := (item->>'v')::bigint;
        answer := '{}';
      end if;
    when 'era' then
      -- The store may have been restored unnoticed, and no lost revision may be used again.
      if jsonb_exists(item, 'lost') or (item->>'v')::int > m.era then
        m.revision := greatest(m.revision, clock_revision);
      end if;
      if (item->>'above')::bigint > m.revision then
        m.revision := (item->>'above')::bigint;
        -- The log does not have this revision, so the row must be written.
        m.clock := at_time;
      end if;
      if jsonb_exists(item, 'lost') then m.loss := clock_revision; end if;
      m.era := greatest(m.era, (item->>'v')::int);
      answer := '{}';
    when 'alarm' then
      m.alarms := case when jsonb_exists(item, 'on') then m.alarms | (item->>'v')::int
                       else m.alarms & ~(item->>'v')::int end;
      answer := '{}';
    when 'sweep' then answer := '{}';
    else
      if item->>'o' = 'grant' and m.alarms & 1 = 1 then answer := '{"e":"no-space"}';
      else
        select x.head, x.answer into m.revision, answer
          from ${s}.lease_v4(item, m.revision, at_time) x;
        if not answer like '{"e"%' then
          answer := '{"h":' || m.revision || ',' || substr(answer, 2);
          answer := replace(answer, ',}', '}');
        end if;
      end if;
    end case;
    answers := array_append(answers, answer);
  end loop;
  select extract(epoch from min(l.expires) - clock_timestamp()) * 1000 into due from ${s}.leases l;
  if m.revision <> stored.revision then perform pg_notify('${s}', m.revision::text); end if;
  if at_time not between m.clock - interval '1 second' and m.clock + interval '500 ms' then
    m.clock := at_time;
  end if;
  stored.revision := m.revision;
  if m <> stored then
    update ${s}.meta set revision = m.revision, compacted = m.compacted, era = m.era,
      alarms = m.alarms, clock = m.clock, incarnation = m.incarnation, loss = m.loss;
  end if;
  return ${HEAD} || ',"a":[' || array_to_string(answers, ',') || ']}';
end $f$;`;

/**
 * Applies a batch and commits it before the answer is sent. Otherwise the row would stay locked while the
 * server waits for a slow client to read the answer. The call must be the only statement of its message,
 * because a procedure can commit only then.
 */
const apply = (s: string): string => `
create or replace procedure ${s}.apply_v4(batch jsonb, inout result text)
language plpgsql as $f$
begin
  -- The call itself has begun a transaction, whose isolation cannot be chosen any more.
  rollback;
  -- A procedure that commits cannot declare its search path.
  set local search_path = ${SEARCH_PATH};
  set transaction isolation level read committed;
  perform set_config('lock_timeout', batch->>'wait', true), ${PLANNER_SETTINGS};
  result := ${s}.evaluate_v4(batch);
  commit;
  -- A timeout during the commit only ends the wait for the synchronous standby, and reports no error.
  if current_setting('statement_timeout')::interval
      between interval '1 us' and clock_timestamp() - statement_timestamp() then
    raise query_canceled using message = 'statement_timeout has passed during the commit';
  end if;
end $f$;`;

export function procedures(schema: string): string {
  return [incarnation, choose, check, weigh, range, run, endLease, applyLease, evaluate, apply]
    .map((make) => make(schema))
    .join('\n');
}
