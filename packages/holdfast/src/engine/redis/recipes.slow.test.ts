import { afterAll, beforeAll, describe, it } from 'vitest';
import { recipeCases } from '../../../../../test/suites/recipes/cases.ts';
import { advanceRealTime } from '../../../../../test/suites/recipes/real-time.ts';
import { runRecipeCase } from '../../../../../test/suites/recipes/run.ts';
import type { Fixture } from '../../../../../test/suites/recipes/world.ts';
import { installed } from '../../../../../test/support/servers/daemon.ts';
import { type Redis, startRedis } from '../../../../../test/support/servers/redis.ts';
import { systemClock } from '../../base/node/system.ts';
import { open } from './open.ts';

/** Long enough that no session is lost on a busy machine. */
const TTL_MS = 3_000;

const PROGRAMS = ['redis', 'valkey'] as const;

for (const program of process.env.HOLDFAST_TEST_LONG ? PROGRAMS : PROGRAMS.slice(0, 1)) {
  // The cases wait for sessions in real time, so they run concurrently.
  describe.skipIf(!installed(`${program}-server`)).concurrent(`recipes on ${program}`, () => {
    let server: Redis;
    let fixtures = 0;
    beforeAll(async () => {
      server = await startRedis({ program });
    });
    afterAll(() => server?.stop());

    async function openFixture(): Promise<Fixture> {
      const engine = await open(server.url, { prefix: `case-${++fixtures}`, acceptLoss: true });
      return {
        engine,
        clock: systemClock,
        namespace: 'suite/',
        ttlMs: TTL_MS,
        advance: advanceRealTime,
        dispose: () => engine.close(),
      };
    }

    for (const one of recipeCases())
      it(`${one.group}: ${one.name}`, () => runRecipeCase(one, openFixture));
  });
}
