/**
 * Makes a process act like a later release by adding migrations to the PostgreSQL schemas of the
 * lock backend and the guard. Load it with `--import` so that it runs before the library reads its
 * migrations, and choose the release with the RELEASE environment variable.
 */

import { SOURCES as BACKEND } from '../../packages/holdfast/src/backend/postgres/sql/gen/sources.ts';
import { SOURCES as GUARD } from '../../packages/holdfast/src/database/postgres/sql/gen/sources.ts';

export type Release = 'present' | 'compatible' | 'breaking' | 'unmarked';

/**
 * Compatible migrations, which add columns to the busiest tables, add a function, and replace
 * functions that every lock uses.
 */
export const COMPATIBLE = {
  backend: `alter table holdfast.session add column region text;
    alter table holdfast.lock_request add column priority integer not null default 0;
    create function holdfast.default_region() returns text language sql as $$ select 'eu' $$;
    create or replace function holdfast.clock_token() returns bigint language sql as $$
      select (date_part('epoch', clock_timestamp() - timestamptz '2020-01-01 00:00Z') * 1e5)::bigint
    $$;`,
  guard: `alter table holdfast_guard.mark add column created timestamptz default now();
    do $$ begin
      execute regexp_replace(pg_get_functiondef('holdfast_guard.begin_fenced'::regproc), '\\mbegin\\M',
        'begin assert lock is not null;');
    end $$;`,
};

/**
 * Incompatible migrations, which change the unit of tokens. An older release can't convert the
 * tokens that it has already issued.
 */
const INCOMPATIBLE = {
  backend: `lock table holdfast.meta;
    create or replace function holdfast.clock_token() returns bigint language sql as $$
      select ((date_part('epoch', clock_timestamp()) - 1577836800) * 1e3)::bigint
    $$;
    update holdfast.stripe set last = last / 100;`,
  guard: 'update holdfast_guard.mark set mark = mark / 100, writer = writer / 100;',
};

function addSteps(sources: object, part: 'backend' | 'guard', release: Release = 'present'): void {
  if (release === 'present') return;
  const created = Object.values(sources)
    .join('\n')
    .matchAll(/^create (?:function|procedure) \w+\.(\w+)/gm);
  const line = `-- Breaking: ${[...created].map(([, name]) => name).join(', ')}\n`;
  Object.assign(sources, { '998-compatible.sql': COMPATIBLE[part] });
  if (release === 'compatible') return;
  Object.assign(sources, {
    '999-last.sql': (release === 'breaking' ? line : '') + INCOMPATIBLE[part],
  });
}

addSteps(BACKEND, 'backend', process.env.RELEASE as Release);
addSteps(GUARD, 'guard', process.env.RELEASE as Release);
