/** The controls of the conformance suite: engines with one known bug each. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import type {
  Engine,
  Operation,
  RecordUpdate,
} from '../../../packages/holdfast/src/engine/contract.ts';
import { checkConcurrentHistories } from '../../../packages/holdfast/src/testing/engine/concurrent.ts';
import type { OpenEngineFixture } from '../../../packages/holdfast/src/testing/engine/fixture.ts';
import { compareWithMachine } from '../../../packages/holdfast/src/testing/engine/histories.ts';
import { namedCases } from '../../../packages/holdfast/src/testing/engine/suite.ts';
import { changeOperations, changeResults, ignoreNumbers, override } from '../overrides.ts';
import { openMemory } from './memory.ts';

type Part = 'cases' | 'histories' | 'concurrent';
type Plant = (engine: Engine) => Engine;

export interface BrokenEngine {
  readonly bug: string;
  readonly plant: Plant;
  /** Each of these parts of the suite must find the bug. */
  readonly parts: readonly Part[];
}

const PARTS = {
  async cases(open: OpenEngineFixture): Promise<void> {
    for (const { run } of namedCases(open)) await run();
  },
  histories: (open: OpenEngineFixture) => compareWithMachine({ open, seed: 1, histories: 300 }),
  concurrent: (open: OpenEngineFixture) =>
    checkConcurrentHistories({ open, seed: 1, histories: 300 }),
};

/** Returns the parts of the suite that should find the bug, and do not. */
export async function findBlindParts({ plant, parts }: BrokenEngine): Promise<Part[]> {
  const open: OpenEngineFixture = async () => {
    const fixture = await openMemory();
    return { ...fixture, engine: plant(fixture.engine), patienceMs: 300 };
  };
  const blind: Part[] = [];
  for (const part of parts)
    await PARTS[part](open).then(
      () => blind.push(part),
      () => {},
    );
  return blind;
}

function changing<T extends Operation['type']>(
  type: T,
  change: (operation: Operation & { type: T }) => Partial<Operation & { type: T }>,
): Plant {
  return (engine) =>
    changeOperations(engine, (one) =>
      one.type === type
        ? ({ ...one, ...change(one as Operation & { type: T }) } as Operation)
        : one,
    );
}

function changingUpdates(change: (update: RecordUpdate) => readonly RecordUpdate[]): Plant {
  return (engine) =>
    override(engine, {
      async *followRecords(prefix, signal) {
        for await (const update of engine.followRecords(prefix, signal)) yield* change(update);
      },
    });
}

function droppingNotices(state: 'held' | 'ended'): Plant {
  return (engine) =>
    override(engine, {
      async *notices(session, signal) {
        for await (const notices of engine.notices(session, signal))
          yield notices.filter((notice) => notice.state !== state);
      },
    });
}

/** Correct for one request at a time. */
function checkingBeforeWriting(engine: Engine): Engine {
  return override(engine, {
    async apply(batch) {
      const [first, ...others] = batch.operations;
      if (first?.type !== 'write' || first.expect.length !== 1) return await engine.apply(batch);
      const { key, version } = first.expect[0]!;
      const present = (await engine.records({ exactly: [key] })).items[0]?.version ?? 0;
      await nextTurn();
      return await engine.apply(
        present === version
          ? { ...batch, operations: [{ ...first, expect: [] }, ...others] }
          : batch,
      );
    },
  });
}

function foundBy(parts: readonly Part[], bugs: Readonly<Record<string, Plant>>): BrokenEngine[] {
  return Object.entries(bugs).map(([bug, plant]) => ({ bug, plant, parts }));
}

export const BROKEN_ENGINES: readonly BrokenEngine[] = [
  ...foundBy(['cases', 'histories', 'concurrent'], {
    'a write ignores its holds': changing('write', () => ({ holds: [] })),
    'a write ignores that a key must be absent': changing('write', ({ expect }) => ({
      expect: expect.filter(({ version }) => version > 0),
    })),
    'a claim that may not wait joins the queue': changing('claim', () => ({ wait: true })),
    'a claim joins only its first queue': changing('claim', ({ names }) => ({
      names: names.slice(0, 1),
    })),
    'tokens do not always rise': (engine) =>
      changeResults(engine, (result) =>
        result.type === 'claimed' ? { ...result, token: result.token | 1 } : result,
      ),
  }),
  ...foundBy(['cases', 'histories'], {
    'a late batch is applied': ignoreNumbers,
    'ephemeral records stay': changing('write', ({ changes }) => ({
      changes: changes.map(({ key, value }) => ({ key, value })),
    })),
    'a break drops its note': changing('break', () => ({ note: '' })),
    'all permits are told the same slot': (engine) =>
      changeResults(engine, (result) => {
        if (result.type !== 'claimed') return result;
        return {
          ...result,
          notices: result.notices.map((notice) =>
            notice.state === 'held' && notice.slot ? { ...notice, slot: 0 } : notice,
          ),
        };
      }),
    'an ended session can be renewed': (engine) =>
      override(engine, { renew: (session) => engine.renew(session).catch(() => {}) }),
    'a waiter is not told of its turn': droppingNotices('held'),
    'a holder is not told of a break': droppingNotices('ended'),
    'followers miss deletes': changingUpdates((update) => [{ ...update, deleted: [] }]),
  }),
  ...foundBy(['cases'], {
    'followers see half of a write': changingUpdates((update) => [
      { ...update, records: update.records.slice(0, 1) },
      update,
    ]),
    'sessions expire early': (engine) =>
      override(engine, {
        open: async (request) => ({
          ...(await engine.open({ ...request, ttlMs: 0.9 * request.ttlMs })),
          ttlMs: request.ttlMs,
        }),
      }),
    'a late request begins another history': (engine) =>
      override(engine, {
        beginHistory: async (request) =>
          engine.beginHistory({ ...request, after: (await engine.status()).history }),
      }),
  }),
  ...foundBy(['concurrent'], {
    'a write checks its version in a step of its own': checkingBeforeWriting,
  }),
];
