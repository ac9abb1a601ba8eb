/**
 * Turns a process into a later release, by adding steps to the schemas of engine and guard. It is loaded with `--import`,
 * before the library reads the steps. The variable RELEASE names the release.
 */

import { SOURCES as GUARD } from '../../../../packages/holdfast/src/database/postgres/sql/gen/sources.ts';
import { SOURCES as ENGINE } from '../../../../packages/holdfast/src/engine/postgres/sql/gen/sources.ts';

export type Release = 'present' | 'compatible' | 'breaking' | 'unmarked';

/** New columns in the busiest tables, and new bodies for functions that every lock uses. */
const COMPATIBLE = {
  engine: `alter table holdfast.session add column region text;
    alter table holdfast.claim add column priority integer not null default 0;
    create or replace function holdfast.clock_token() returns bigint language sql as $$
      select (date_part('epoch', clock_timestamp() - timestamptz '2020-01-01 00:00Z') * 1e5)::bigint
    $$;`,
  guard: `alter table holdfast_guard.mark add column created timestamptz default now();
    do $$ begin
      execute regexp_replace(pg_get_functiondef('holdfast_guard.enter'::regproc), '\\mbegin\\M',
        'begin assert lock is not null;');
    end $$;`,
};

/** Tokens get a larger unit. Only a release that knows this could convert the tokens that it has handed out. */
const INCOMPATIBLE = {
  engine: `lock table holdfast.meta;
    create or replace function holdfast.clock_token() returns bigint language sql as $$
      select ((date_part('epoch', clock_timestamp()) - 1577836800) * 1e3)::bigint
    $$;
    update holdfast.stripe set last = last / 100;`,
  guard: 'update holdfast_guard.mark set mark = mark / 100, writer[1] = writer[1] / 100;',
};

function addSteps(sources: object, part: 'engine' | 'guard', release: Release): void {
  if (release === 'present') return;
  const created = Object.values(sources)
    .join('\n')
    .matchAll(/^create (?:function|procedure) \w+\.(\w+)/gm);
  const line = `-- Breaking: ${[...created].map(([, name]) => name).join(', ')}\n`;
  Object.assign(sources, { compatible: COMPATIBLE[part] });
  if (release === 'compatible') return;
  Object.assign(sources, { last: (release === 'breaking' ? line : '') + INCOMPATIBLE[part] });
}

addSteps(ENGINE, 'engine', process.env.RELEASE as Release);
addSteps(GUARD, 'guard', process.env.RELEASE as Release);
