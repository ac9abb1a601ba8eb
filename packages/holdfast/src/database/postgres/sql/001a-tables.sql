-- The guard's tables. A mark (high-water mark) is the highest fencing token that a resource has
-- seen.

create table holdfast_guard.mark (
  -- The lock name. Other kinds of grants prefix it with their kind and slot.
  resource text primary key,
  -- The newest holder that wrote or fenced, and when it last did so.
  mark bigint not null default 0,
  session text,
  holder text,
  at timestamptz default clock_timestamp(),
  -- The token of the newest writer.
  writer bigint not null default 0,
  -- The transaction that may write to protected tables. We can't keep this in a setting, because
  -- any role can change those. The start time is needed because transaction IDs can repeat after a
  -- dump is loaded into another cluster.
  writer_xid xid8,
  writer_xact_start timestamptz,
  -- True if the newest holder has no lease, in which case only this mark can fence it off.
  is_permanent boolean not null default false
);

-- The newest readers since the last writer. Readers never update the mark's row, because they would
-- block each other.
create table holdfast_guard.reader (
  resource text not null references holdfast_guard.mark on delete cascade,
  token bigint not null,
  session text,
  at timestamptz not null
);
create index on holdfast_guard.reader (resource);

-- Pins each namespace to the lock backend whose tokens it accepts. The longest namespace that is a
-- prefix of the lock name applies, and its earliest row wins. Duplicates are allowed because a
-- unique row would make every lock wait for the first transaction.
create table holdfast_guard.namespace_backend (namespace text collate "C" not null, backend_id text not null, at timestamptz not null);
create index on holdfast_guard.namespace_backend (namespace desc, at);

-- The lock backends in this database. Transaction locks don't advance a mark, so for these backends
-- we also check that a grant's lock request still exists. When the locks move elsewhere, an
-- operator clears `schema` and sets `last_token` to the last token issued here.
create table holdfast_guard.backend (
  backend_id text primary key,
  schema text,
  last_token bigint,
  check (schema is not null or last_token is not null)
);

-- The floor is the highest token among all pruned marks.
create table holdfast_guard.floor (is_only boolean primary key default true check (is_only), token bigint not null);

-- Always empty. This table only exists to fire the reject_autocommit trigger.
create unlogged table holdfast_guard.autocommit_check (at timestamptz not null);

-- Without a replica identity, deletes would fail if the database publishes all tables.
alter table holdfast_guard.reader replica identity full;
alter table holdfast_guard.namespace_backend replica identity full;
