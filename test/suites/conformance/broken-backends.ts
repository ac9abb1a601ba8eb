/** Backends with one known bug each, used as controls for the conformance suite. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import type {
  Backend,
  Operation,
  RecordUpdate,
} from '../../../packages/holdfast/src/backend/contract.ts';
import { checkConcurrentHistories } from '../../../packages/holdfast/src/testing/backend/concurrent.ts';
import type { OpenBackendFixture } from '../../../packages/holdfast/src/testing/backend/fixture.ts';
import { compareWithMachine } from '../../../packages/holdfast/src/testing/backend/histories.ts';
import { namedCases } from '../../../packages/holdfast/src/testing/backend/suite.ts';
import { changeOperations, changeResults, ignoreNumbers, override } from '../overrides.ts';
import { openMemory } from './memory.ts';

type Part = 'cases' | 'histories' | 'concurrent';
type Plant = (backend: Backend) => Backend;

export interface BrokenBackend {
  readonly bug: string;
  readonly plant: Plant;
  /** Each of these parts of the suite must find the bug. */
  readonly parts: readonly Part[];
}

const PARTS = {
  async cases(open: OpenBackendFixture): Promise<void> {
    for (const { run } of namedCases(open)) await run();
  },
  histories: (open: OpenBackendFixture) => compareWithMachine({ open, seed: 1, histories: 300 }),
  concurrent: (open: OpenBackendFixture) =>
    checkConcurrentHistories({ open, seed: 1, histories: 300 }),
};

/** Returns the parts of the conformance suite that should have caught the bug but didn't. */
export async function findBlindParts({ plant, parts }: BrokenBackend): Promise<Part[]> {
  const open: OpenBackendFixture = async () => {
    const fixture = await openMemory();
    return { ...fixture, backend: plant(fixture.backend), patienceMs: 300 };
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
  return (backend) =>
    changeOperations(backend, (one) =>
      one.type === type
        ? ({ ...one, ...change(one as Operation & { type: T }) } as Operation)
        : one,
    );
}

function changingUpdates(change: (update: RecordUpdate) => readonly RecordUpdate[]): Plant {
  return (backend) =>
    override(backend, {
      async *followRecords(prefix, signal) {
        for await (const update of backend.followRecords(prefix, signal)) yield* change(update);
      },
    });
}

function droppingNotices(state: 'held' | 'ended'): Plant {
  return (backend) =>
    override(backend, {
      async *notices(session, signal) {
        for await (const notices of backend.notices(session, signal))
          yield notices.filter((notice) => notice.state !== state);
      },
    });
}

/**
 * Checks a record's version and writes it in two steps, which only goes wrong under concurrent
 * requests.
 */
function checkingBeforeWriting(backend: Backend): Backend {
  return override(backend, {
    async apply(batch) {
      const [first, ...others] = batch.operations;
      if (first?.type !== 'write' || first.expect.length !== 1) return await backend.apply(batch);
      const { key, version } = first.expect[0]!;
      const present = (await backend.records({ exactly: [key] })).items[0]?.version ?? 0;
      await nextTurn();
      return await backend.apply(
        present === version
          ? { ...batch, operations: [{ ...first, expect: [] }, ...others] }
          : batch,
      );
    },
  });
}

function foundBy(parts: readonly Part[], bugs: Readonly<Record<string, Plant>>): BrokenBackend[] {
  return Object.entries(bugs).map(([bug, plant]) => ({ bug, plant, parts }));
}

export const BROKEN_BACKENDS: readonly BrokenBackend[] = [
  ...foundBy(['cases', 'histories', 'concurrent'], {
    'a write ignores the locks that it requires': changing('write', () => ({ holds: [] })),
    'a write ignores that a key must be absent': changing('write', ({ expect }) => ({
      expect: expect.filter(({ version }) => version > 0),
    })),
    'a lock request joins the queue although it asked not to wait': changing('request', () => ({
      wait: true,
    })),
    'a request for several locks only joins the first queue': changing('request', ({ names }) => ({
      names: names.slice(0, 1),
    })),
    "tokens don't always increase": (backend) =>
      changeResults(backend, (result) =>
        result.type === 'requested' ? { ...result, token: result.token | 1 } : result,
      ),
  }),
  ...foundBy(['cases', 'histories'], {
    'a late batch is applied': ignoreNumbers,
    'ephemeral records outlive their session': changing('write', ({ changes }) => ({
      changes: changes.map(({ key, value }) => ({ key, value })),
    })),
    'a forced release drops its note': changing('break', () => ({ note: '' })),
    'all semaphore permits get the same slot': (backend) =>
      changeResults(backend, (result) => {
        if (result.type !== 'requested') return result;
        return {
          ...result,
          notices: result.notices.map((notice) =>
            notice.state === 'held' && notice.slot ? { ...notice, slot: 0 } : notice,
          ),
        };
      }),
    'an ended session can be renewed': (backend) =>
      override(backend, { renew: (session) => backend.renew(session).catch(() => {}) }),
    "a waiter isn't notified when it gets the lock": droppingNotices('held'),
    "a holder isn't notified of a forced release": droppingNotices('ended'),
    'followers miss deletes': changingUpdates((update) => [{ ...update, deleted: [] }]),
  }),
  ...foundBy(['cases'], {
    'followers see half of a write': changingUpdates((update) => [
      { ...update, records: update.records.slice(0, 1) },
      update,
    ]),
    'sessions expire early': (backend) =>
      override(backend, {
        open: async (request) => ({
          ...(await backend.open({ ...request, ttlMs: 0.9 * request.ttlMs })),
          ttlMs: request.ttlMs,
        }),
      }),
    'a late request begins another epoch': (backend) =>
      override(backend, {
        beginEpoch: async (request) =>
          backend.beginEpoch({ ...request, after: (await backend.status()).epoch }),
      }),
  }),
  ...foundBy(['concurrent'], {
    'a write checks its version in a separate step': checkingBeforeWriting,
  }),
];
