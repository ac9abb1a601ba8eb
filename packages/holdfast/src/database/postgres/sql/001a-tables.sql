-- The tables of the guard.

create table holdfast_guard.mark (
  -- The name of a lock, for other kinds than locks with the kind and the slot before it.
  resource text primary key,
  -- The newest holder that has written or fenced, and when it last did.
  mark bigint not null default 0,
  session text,
  holder text,
  at timestamptz default clock_timestamp(),
  -- The token of the newest writer.
  writer bigint not null default 0,
  -- The transaction that may write to protected tables. A setting would not do, because every role can change it.
  -- The start time is needed because transaction ids repeat after a dump is loaded into another cluster.
  passed_in xid8,
  passed_at timestamptz,
  -- The newest holder has no lease, so only this mark can refuse it.
  is_permanent boolean not null default false
);

-- The newest readers since the last writer. Readers never change the row of the mark, because they would wait for each other.
create table holdfast_guard.reader (
  resource text not null references holdfast_guard.mark on delete cascade,
  token bigint not null,
  session text,
  at timestamptz not null
);
create index on holdfast_guard.reader (resource);

-- The pins: whose tokens count for the locks of a namespace. The longest namespace with which the name of a lock begins
-- decides, and of its rows the earliest. With a single row, all locks would wait for the first transaction.
create table holdfast_guard.namespace_backend (namespace text collate "C" not null, backend_id text not null, at timestamptz not null);
create index on holdfast_guard.namespace_backend (namespace desc, at);

-- The backends that are in this database. Transaction locks raise no mark, so their lock requests are checked, too.
-- When the locks have moved elsewhere, an operator replaces the schema by the last token that it has granted.
create table holdfast_guard.backend (
  backend_id text primary key,
  schema text,
  last_token bigint,
  check (schema is not null or last_token is not null)
);

-- The highest token of all forgotten marks.
create table holdfast_guard.floor (is_only boolean primary key default true check (is_only), token bigint not null);

-- Always empty. It only carries the trigger reject_alone.
create unlogged table holdfast_guard.alone (at timestamptz not null);

-- A publication of all tables would otherwise forbid deletions.
alter table holdfast_guard.reader replica identity full;
alter table holdfast_guard.namespace_backend replica identity full;
