/** The conformance suite of the engine contract: named cases, random histories, and concurrent histories. */
import { randomInt } from 'node:crypto';
import type { Framework } from '../kv/conformance/run.ts';
import { CLAIMS } from './claims.ts';
import { checkConcurrentHistories } from './concurrent.ts';
import type { OpenFixture } from './fixture.ts';
import { compareWithMachine } from './histories.ts';
import { FULL_STORE, LARGEST } from './limits.ts';
import { NEW_HISTORY } from './new-history.ts';
import { READS, RECORDS } from './records.ts';
import { BATCHES, CLOSING, SESSIONS } from './sessions.ts';
import { type Cases, withStore } from './test-store.ts';

export interface ConformanceCase {
  readonly group: string;
  readonly name: string;
  run(open: OpenFixture): Promise<void>;
}

export interface ConformanceOptions {
  readonly name: string;
  readonly open: OpenFixture;
  /** The names of cases or groups to skip, with the reason. */
  readonly skip?: Readonly<Record<string, string>>;
  /** The number of random histories, and of concurrent ones. Default 20. */
  readonly histories?: number;
}

export const CASES: readonly ConformanceCase[] = [
  ...listCases(
    {
      sessions: SESSIONS,
      batches: BATCHES,
      claims: CLAIMS,
      records: RECORDS,
      reads: READS,
      limits: LARGEST,
    },
    false,
  ),
  ...listCases(
    { 'a new history': NEW_HISTORY, 'a full store': FULL_STORE, closing: CLOSING },
    true,
  ),
];

export function runConformance(
  { describe, it }: Framework,
  { name: engine, open, skip = {}, histories = 20 }: ConformanceOptions,
): void {
  for (const skipped of Object.keys(skip)) {
    if (!CASES.some(({ group, name }) => skipped === group || skipped === name))
      throw new Error(`no case or group is named "${skipped}"`);
  }
  describe(`${engine} keeps the engine contract`, () => {
    for (const { group, name, run } of CASES) {
      const reason = skip[name] ?? skip[group];
      if (reason) it.skip(`${group}: ${name} (${reason})`, () => run(open));
      else it(`${group}: ${name}`, () => run(open));
    }
    const options = {
      open,
      histories,
      seed: Number(process.env.HOLDFAST_TEST_SEED ?? randomInt(2 ** 30)),
    };
    it('random histories agree with the machine', async () =>
      void (await compareWithMachine(options)));
    it('concurrent histories are linearizable', async () =>
      void (await checkConcurrentHistories(options)));
  });
}

function listCases(groups: Readonly<Record<string, Cases>>, isAlone: boolean): ConformanceCase[] {
  return Object.entries(groups).flatMap(([group, cases]) =>
    Object.entries(cases).map(([name, check]) => ({
      group,
      name,
      run: async (open: OpenFixture) => withStore(await open({ isAlone }), check),
    })),
  );
}
