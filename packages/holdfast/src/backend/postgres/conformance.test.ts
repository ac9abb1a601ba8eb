/** Runs the backend conformance suite on PostgreSQL. */

import { afterAll, describe, it } from 'vitest';
import { hasPostgres, ROUTES, usePostgres } from '#support/postgres-backend.ts';
import { backendSuite } from '../../testing/backend/suite.ts';
import type { Backend } from '../contract.ts';
import { open } from './open.ts';

/** Simulates a full disk by failing anything that adds data. */
const fillSql = (schema: string): string => `
  create function ${schema}.fail() returns trigger language plpgsql as 'begin raise disk_full; end';
  create trigger fail before insert or update of value on ${schema}.lock_request execute function ${schema}.fail();
  create trigger fail before insert on ${schema}.record execute function ${schema}.fail()`;

/** Sends every batch to the general path. */
const withoutShortPathSql = (schema: string): string => `
  create or replace function ${schema}.apply_plain(session_id text, number bigint, lock_ms text, kinds text, ids bigint[], names text[])
  returns ${schema}.plain_outcome language sql as 'select null::${schema}.plain_outcome'`;

const close = async (backends: readonly Backend[] = []): Promise<void> =>
  void (await Promise.all(backends.map((backend) => backend.close())));

describe.skipIf(!hasPostgres)('on a real server', () => {
  const { servers, sql } = usePostgres();
  let fixtures = 0;
  for (const route of [...ROUTES, 'general'] as const) {
    const openTwo = async (schema: string) => {
      const { url } = servers[route === 'general' ? 'direct' : route];
      const backends = await Promise.all([open(url, { schema }), open(url, { schema })]);
      // A backend's first request runs cleanup, so it takes the general path.
      await Promise.all(backends.map((backend) => backend.status()));
      if (route === 'general') await sql(withoutShortPathSql(schema));
      return backends;
    };
    let shared: ReturnType<typeof openTwo> | undefined;
    afterAll(async () => close(await shared));
    const suite = backendSuite({
      async open({ isAlone }) {
        const name = `case_${++fixtures}`;
        shared ??= openTwo(route);
        const [backend, other] = await (isAlone ? openTwo(name) : shared);
        return {
          backend,
          other,
          namespace: `${name}/`,
          ttlMs: 1_000,
          fill: () => sql(fillSql(name)),
          dispose: () => close(isAlone ? [backend, other] : []),
        };
      },
    });
    describe(`PostgreSQL (${route}) satisfies the backend contract`, () => {
      for (const { name, run } of suite) it(name, run);
    });
  }
});
