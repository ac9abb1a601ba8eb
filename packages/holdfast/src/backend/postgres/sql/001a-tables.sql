-- The lock backend's tables. `schema.ts` substitutes the schema name and runs these files in order.
-- They must not contain a question mark, because some migration tools treat it as a parameter.
--
-- To avoid deadlocks, transactions always lock sessions first, then deadlines, then stripes. A lock
-- request or record may only change while its stripe is locked.

-- A single row, created by the first request. Batches read it but never lock it.
create table holdfast.meta (
  is_only boolean primary key default true check (is_only),
  backend_id text not null,
  epoch text not null,
  -- Every token in this epoch is higher than the floor.
  floor bigint not null default 0,
  -- A fingerprint that changes when data may have been lost. The next two columns record the server
  -- start time and table OID when it was last checked.
  incarnation text not null,
  checked_start timestamptz,
  checked_table oid,
  -- The newest transaction whose tombstones have been pruned.
  pruned xid8 not null default '0'
);

create table holdfast.session (
  id text collate "C" primary key,
  identity jsonb not null,
  -- The channel that the session's client listens on, or null behind a connection pooler.
  channel text,
  -- Set to false when a new epoch starts.
  is_live boolean not null default true,
  -- The last batch's number and results. The fast path leaves `results` null, because they can be
  -- rebuilt from the lock requests.
  batch bigint not null default 0,
  results jsonb
) with (fillfactor = 50, vacuum_truncate = off);

-- Deadlines are stored separately from sessions, so that a renewal never waits for a batch.
create table holdfast.deadline (
  session text collate "C" primary key,
  ttl interval not null,
  renewed timestamptz not null,
  expires timestamptz not null
) with (vacuum_truncate = off);
create index deadline_renewed on holdfast.deadline (renewed);
create index deadline_expires on holdfast.deadline (expires);

-- Lock names and record keys hash to one of 16,384 stripes. Each stripe row acts as their mutex and
-- stores their highest token.
create table holdfast.stripe (id int primary key, last bigint not null) with (fillfactor = 50);

-- One row per lock request and name. The states sort as 'ended' < 'held' < 'waiting', so each queue
-- is a contiguous range of the primary key.
create table holdfast.lock_request (
  name text collate "C",
  state text collate "C",
  token bigint,
  generation bigint default 0,
  session text collate "C" not null,
  id bigint not null,
  mode jsonb not null,
  slot int,
  value text,
  note text,
  since timestamptz not null default now(),
  held_since timestamptz,
  primary key (name, state, token, generation)
) with (vacuum_truncate = off);
create index lock_request_session on holdfast.lock_request (session, id);

create table holdfast.record (
  key text collate "C" primary key,
  value text not null,
  version bigint not null,
  -- For an ephemeral record, the session that it expires with.
  session text collate "C",
  xid xid8 not null default pg_current_xact_id()
) with (vacuum_truncate = off);
create index record_session on holdfast.record (session) where session is not null;
create index record_xid on holdfast.record (xid);

-- Deleted keys, retained for a minute or two so that followers can see the deletion.
create table holdfast.tombstone (
  xid xid8 default pg_current_xact_id(),
  key text collate "C",
  at timestamptz not null default now(),
  primary key (xid, key)
) with (vacuum_truncate = off);

-- Listeners that follow a lock's holders or the records under a prefix. The table can be unlogged,
-- because a crash disconnects every listener anyway.
create unlogged table holdfast.follower (
  kind text collate "C",
  -- The lock name or prefix, truncated to 256 characters to fit in a notification.
  topic text collate "C",
  channel text collate "C",
  expires timestamptz not null,
  primary key (kind, topic, channel)
) with (vacuum_truncate = off);

-- A response, plus what to publish after the commit: messages for sessions, and the lock names and
-- keys that may have changed.
create type holdfast.outcome as (response jsonb, messages jsonb[], names text[], keys text[]);

-- Returns false while a dump is being restored. Restores create indexes after loading all the data.
create function holdfast.is_complete() returns boolean language sql stable
set search_path = pg_catalog, pg_temp as $$
  select bool_and(to_regclass('holdfast.' || name) is not null)
  from unnest(array['meta_pkey', 'session_pkey', 'deadline_pkey', 'stripe_pkey', 'lock_request_pkey', 'record_pkey',
    'tombstone_pkey', 'follower_pkey', 'stall_pkey']) name
$$;

create function holdfast.texts(list jsonb) returns text[] language plpgsql immutable
set search_path = pg_catalog, pg_temp as $$
declare
  texts text[] := '{}';
begin
  for i in 0 .. jsonb_array_length(list) - 1 loop texts := texts || (list ->> i); end loop;
  return texts;
end $$;
