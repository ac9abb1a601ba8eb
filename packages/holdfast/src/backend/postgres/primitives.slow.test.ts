/** Runs the primitives conformance suite on PostgreSQL. */

import { afterAll, beforeAll, describe, it } from 'vitest';
import { hasPostgres, ROUTES, usePostgres } from '#support/postgres-backend.ts';
import { primitiveCases } from '../../../../../test/suites/primitives/cases.ts';
import { advanceRealTime } from '../../../../../test/suites/primitives/real-time.ts';
import { runPrimitiveCase } from '../../../../../test/suites/primitives/run.ts';
import type { Fixture } from '../../../../../test/suites/primitives/world.ts';
import { systemClock } from '../../base/node/system.ts';
import type { Backend } from '../contract.ts';
import { open } from './open.ts';

/** This TTL is long enough that no session expires on a busy machine. */
const TTL_MS = 3_000;
/** These groups start a new epoch, so each of their cases gets its own schema. */
const ALONE = /restored|epoch/;

describe.skipIf(!hasPostgres)('primitives on PostgreSQL', () => {
  const { servers } = usePostgres();
  let fixtures = 0;

  describe.each(process.env.HOLDFAST_TEST_LONG ? ROUTES : ROUTES.slice(0, 1))('%s', (route) => {
    let shared: Backend;
    beforeAll(async () => {
      shared = await open(servers[route].url);
    });
    afterAll(() => shared?.close());

    async function openFixture(isAlone: boolean): Promise<Fixture> {
      const name = `case_${++fixtures}`;
      const own = isAlone ? await open(servers[route].url, { schema: name }) : undefined;
      return {
        backend: own ?? shared,
        clock: systemClock,
        namespace: `${name}/`,
        ttlMs: TTL_MS,
        advance: advanceRealTime,
        dispose: async () => own?.close(),
      };
    }

    // The cases wait for sessions in real time, so they run concurrently.
    for (const one of primitiveCases()) {
      it.concurrent(`${one.group}: ${one.name}`, () =>
        runPrimitiveCase(one, () => openFixture(ALONE.test(one.group))));
    }
  });
});
