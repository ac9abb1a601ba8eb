/** Runs the primitives conformance suite on Redis. */

import { afterAll, beforeAll, describe, it } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { type Redis, startRedis } from '#support/servers/redis.ts';
import { primitiveCases } from '../../../../../test/suites/primitives/cases.ts';
import { advanceRealTime } from '../../../../../test/suites/primitives/real-time.ts';
import { runPrimitiveCase } from '../../../../../test/suites/primitives/run.ts';
import type { Fixture } from '../../../../../test/suites/primitives/world.ts';
import { systemClock } from '../../base/node/system.ts';
import { open } from './open.ts';

/** This TTL is long enough that no session expires on a busy machine. */
const TTL_MS = 3_000;

const PROGRAMS = ['redis', 'valkey'] as const;

for (const program of process.env.HOLDFAST_TEST_LONG ? PROGRAMS : PROGRAMS.slice(0, 1)) {
  // The cases wait for sessions in real time, so they run concurrently.
  describe.skipIf(!installed(`${program}-server`)).concurrent(`primitives on ${program}`, () => {
    let server: Redis;
    let fixtures = 0;
    beforeAll(async () => {
      server = await startRedis({ program });
    });
    afterAll(() => server?.stop());

    async function openFixture(): Promise<Fixture> {
      const backend = await open(server.url, { prefix: `case-${++fixtures}`, acceptLoss: true });
      return {
        backend,
        clock: systemClock,
        namespace: 'suite/',
        ttlMs: TTL_MS,
        advance: advanceRealTime,
        dispose: () => backend.close(),
      };
    }

    for (const one of primitiveCases())
      it(`${one.group}: ${one.name}`, () => runPrimitiveCase(one, openFixture));
  });
}
