-- The tables of the backend. `schema.ts` replaces the schema's name, and runs these files in order. They contain no
-- question mark, which some migration tools take for a parameter.
--
-- Transactions lock in one order: sessions, deadlines, stripes. Lock requests and records change only under their stripe.

-- One row, which the first request creates. Batches read it but never lock it.
create table holdfast.meta (
  is_only boolean primary key default true check (is_only),
  backend_id text not null,
  epoch text not null,
  -- All tokens of this epoch are higher.
  floor bigint not null default 0,
  -- Changes when data may have been lost. It was last compared for this start of the server and this table.
  incarnation text not null,
  checked_start timestamptz,
  checked_table oid,
  -- The newest transaction whose tombstones are gone.
  pruned xid8 not null default '0'
);

create table holdfast.session (
  id text collate "C" primary key,
  identity jsonb not null,
  -- Where its opener listens. Null behind a pooler.
  channel text,
  -- False once a new epoch has begun.
  is_live boolean not null default true,
  -- The number and the results of the last batch. The results of a plain batch are null, and follow from its lock requests.
  batch bigint not null default 0,
  results jsonb
) with (fillfactor = 50, vacuum_truncate = off);

-- Apart from the session, so that a renewal never waits for a batch.
create table holdfast.deadline (
  session text collate "C" primary key,
  ttl interval not null,
  renewed timestamptz not null,
  expires timestamptz not null
) with (vacuum_truncate = off);
create index deadline_renewed on holdfast.deadline (renewed);
create index deadline_expires on holdfast.deadline (expires);

-- At most 16,384 rows. Each is the mutex of the names and keys that hash to it, and has their highest token.
create table holdfast.stripe (id int primary key, last bigint not null) with (fillfactor = 50);

-- A lock request in one of its queues. The states sort as 'ended' < 'held' < 'waiting', so a queue is one range of the key.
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
  -- The session with which it ends.
  session text collate "C",
  xid xid8 not null default pg_current_xact_id()
) with (vacuum_truncate = off);
create index record_session on holdfast.record (session) where session is not null;
create index record_xid on holdfast.record (xid);

-- Tells followers of deleted records, for a minute or two.
create table holdfast.tombstone (
  xid xid8 default pg_current_xact_id(),
  key text collate "C",
  at timestamptz not null default now(),
  primary key (xid, key)
) with (vacuum_truncate = off);

-- The listeners that follow the 'holders' of a name, or the 'records' with a prefix. A crash disconnects them all.
create unlogged table holdfast.follower (
  kind text collate "C",
  -- At most 256 characters of the name or prefix, so that it fits into a notification.
  topic text collate "C",
  channel text collate "C",
  expires timestamptz not null,
  primary key (kind, topic, channel)
) with (vacuum_truncate = off);

-- An answer, and what to publish after the commit: messages for sessions, and names and keys that may have changed.
create type holdfast.outcome as (response jsonb, messages jsonb[], names text[], keys text[]);

-- A dump restores the indexes after all data.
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
