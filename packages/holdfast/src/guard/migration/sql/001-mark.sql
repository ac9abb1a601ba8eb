-- The newest migrator and its accepted server processes. See `mark.ts` for how they are used.
create table holdfast_migration.mark (
  is_only boolean primary key default true check (is_only),
  backend_id text not null,
  token bigint not null,
  session text not null,
  backends jsonb not null default '[]'
);
