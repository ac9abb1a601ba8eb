/**
 * Runs the common scheduling cases against `holdfast.schedule`, plus cases for features that need a
 * database.
 */
import { rmSync } from 'node:fs';
import { afterAll, beforeAll, expect, test, vi } from 'vitest';
import { freshDirectory } from '#support/servers/daemon.ts';
import { STORES, type StoreName } from '#support/stores/index.ts';
import type { Notes } from '#support/stores/notes.ts';
import { eventually } from '#support/waiting.ts';
import type { Clock } from '../../../packages/holdfast/src/base/clock.ts';
import { Transaction } from '../../../packages/holdfast/src/database/transaction.ts';
import { connect } from '../../../packages/holdfast/src/index.ts';
import type { PausableClock } from '../../../packages/holdfast/src/testing/index.ts';
import { testCommonBehavior } from './common.ts';
import {
  BEGIN_MS,
  CASE_LIMIT,
  EACH_MINUTE,
  NAME,
  type OpenScheduler,
  type Replica,
  Scene,
  type Scheduler,
} from './scene.ts';

interface DatabaseScheduler extends Scheduler {
  readonly holdfast: Awaited<ReturnType<Notes['guard']>>;
  readonly notes: Notes;
  readonly clock: PausableClock;
  readonly statements: string[];
}

type Step = 'before the decision commits' | 'after the callback commits';

const FIRST_RUN = new Date(BEGIN_MS + 60_000).toISOString();
/**
 * The hook that each replica awaits at every `Step` of its transactions, keyed by the replica's
 * clock.
 */
const hooks = new WeakMap<Clock, (step: Step) => unknown>();

export function testDatabaseSchedules(name: StoreName): void {
  const openNotes = useStore(name);
  useHooks();
  const open: OpenScheduler<DatabaseScheduler> = async (locks, clock) => {
    const statements: string[] = [];
    const notes = await openNotes((text) => statements.push(text));
    const holdfast = await notes.guard({ locks, clock });
    return {
      ...{ holdfast, notes, clock, statements, controls: holdfast.schedules },
      define(cron, callback, options) {
        // SQLite transactions can't await, so use a job with a cron pattern for callbacks that may
        // be slow.
        if (name === 'sqlite')
          holdfast.defineJob(NAME, (run) => callback(run), { cron, retries: 0, ...options });
        else holdfast.schedule(NAME, cron, (_, run) => callback(run), options);
      },
      async readStatus(nowMs) {
        const [one] = await holdfast.schedules.list();
        return (
          one && {
            cron: one.cron,
            isRunning: one.last?.state === 'running',
            isDecided: one.nextMs! > nowMs,
          }
        );
      },
      readHistory: async () =>
        (await holdfast.schedules.history(NAME)).items.map(({ id, state }) => ({
          atMs: Date.parse(id),
          state,
        })),
      close: () => holdfast.close().then(notes.close),
    };
  };
  const check = (title: string, run: (scene: Scene<DatabaseScheduler>) => Promise<void>) =>
    test.concurrent(title, CASE_LIMIT, async (context) => run(await Scene.open(open, context)));

  testCommonBehavior(open);

  // SQLite skips this case, because one process can't abort another's transaction there.
  if (name !== 'sqlite')
    check(
      "a replica that freezes while deciding whether to start a run doesn't block the schedule",
      async (scene) => {
        const frozen = freezeAt(await scene.start(), 'before the decision commits');
        await scene.passUntil(1);
        await frozen;
        await scene.start();
        await scene.expectHistory('1 completed');
        expect(scene.begun).toEqual([1]);
      },
    );

  check('ten idle schedules send no more statements than one', async (scene) => {
    const [one, ten] = [await scene.start(), await scene.connect()];
    const schedules = Array.from({ length: 10 }, (_, i) =>
      ten.holdfast.schedule(`idle-${i}`, EACH_MINUTE, () => {}),
    );
    await Promise.all(schedules.map((schedule) => schedule.triggerAndWait({ extra: true })));
    const count = async () => {
      for (const { statements } of [one, ten]) statements.length = 0;
      await eventually(() => one.statements.length >= 6, 'some polls', 40_000);
      // Allow a factor of two, because the two replicas don't poll at the same moments.
      return {
        isAlike: ten.statements.length <= 2 * one.statements.length && ten.statements.length > 0,
      };
    };
    await scene.expect(count, { isAlike: true });
  });

  check('a run counts as completed as soon as its callback commits', async (scene) => {
    const replica = await scene.connect();
    replica.holdfast.schedule(NAME, EACH_MINUTE, (tx) =>
      replica.notes.write(tx, 'committed', 'yes'),
    );
    const frozen = freezeAt(replica, 'after the callback commits');
    await scene.reach(0, 1);
    await frozen;
    await scene.expectHistory('1 completed');
    expect(await scene.operator.notes.readAll()).toMatchObject({ committed: 'yes' });
  });

  check(
    "a closed Holdfast instance doesn't claim a run, even if its lock client is still open",
    async (scene) => {
      const { holdfast, statements } = await scene.start();
      await holdfast.close();
      statements.length = 0;
      await scene.passUntil(1.5);
      await scene.start();
      await scene.expectHistory('1 completed');
      expect(statements).toEqual([]);
    },
  );

  check(
    "a schedule with no replica is reported as late after a minute, unless it's paused",
    async (scene) => {
      const { schedules } = scene.operator.holdfast;
      await (await scene.start()).close();
      await scene.passUntil(1.5);
      await scene.expect(schedules.list, [{ isLate: false }]);
      await scene.passUntil(2.5);
      await scene.expect(schedules.list, [{ isLate: true }]);
      await schedules.pause(NAME);
      await scene.expect(schedules.list, [{ isLate: false }]);
    },
  );

  for (const repair of ['trigger', 'trigger with extra', 'retry'] as const) {
    check(
      `${repair} resumes a failed run from its checkpoint, and the schedule shows the success`,
      async (scene) => {
        const { jobs, schedules } = scene.operator.holdfast;
        const { holdfast } = await scene.connect();
        const billed: number[] = [];
        holdfast.defineJob(
          NAME,
          async (_, job) => {
            for (let customer = job.checkpoint; customer < 3; customer++) {
              if (customer === 1 && job.attempt === 1) throw new Error('no address');
              await job.saveCheckpoint(customer + 1);
              billed.push(customer);
            }
          },
          { cron: EACH_MINUTE, retries: 0, initialCheckpoint: 0 },
        );
        await scene.reach(0, 1);
        await scene.expect(schedules.list, [
          { last: { state: 'failed' }, lastCompletedMs: undefined },
        ]);
        if (repair === 'retry') await jobs.retry(NAME, FIRST_RUN);
        else await schedules.trigger(NAME, { extra: repair !== 'trigger' });
        await scene.expectHistory('1 completed');
        expect(await schedules.list()).toMatchObject([
          { last: { state: 'completed', error: undefined }, lastCompletedMs: expect.any(Number) },
        ]);
        expect(billed).toEqual([0, 1, 2]);
      },
    );
  }

  check(
    'after a completed run, trigger retries just the jobs that it enqueued and that failed',
    async (scene) => {
      const { schedules } = scene.operator.holdfast;
      const { holdfast } = await scene.connect();
      const billed: string[] = [];
      const invoices = holdfast.defineJob(
        'invoice',
        (_, { id, attempt }) => {
          if (id === 'ben' && attempt === 1) throw new Error('no address');
          billed.push(id);
        },
        { retries: 0 },
      );
      holdfast.schedule(NAME, EACH_MINUTE, (tx) =>
        invoices.enqueueMany(
          ['ada', 'ben'].map((id) => ({ id })),
          { tx },
        ),
      );
      await scene.reach(0, 1);
      await scene.expect(schedules.list, [{ last: { state: 'completed', items: { failed: 1 } } }]);
      expect(await schedules.trigger(NAME)).toEqual({
        id: FIRST_RUN,
        isExtra: false,
        retried: 1,
        skipped: { orderingKey: 0, atMostOnce: 0, uniqueKey: 0 },
      });
      await scene.expect(() => billed.toSorted(), ['ada', 'ben']);
    },
  );

  check('after a successful run, trigger needs extra: true to start another', async (scene) => {
    const { schedules } = scene.operator.holdfast;
    await scene.start();
    await scene.reach(1);
    await scene.expectHistory('1 completed');
    await schedules.pause(NAME);
    await expect(schedules.trigger(NAME)).rejects.toMatchObject({ code: 'conflict' });
    const { id } = await schedules.trigger(NAME, { extra: true });
    await scene.expect(schedules.list, [{ last: { id, state: 'completed' } }]);
    expect(scene.begun).toHaveLength(2);
  });

  test("Vitest's fake timers start a scheduled run, and stop waits for it", async ({
    onTestFinished,
  }) => {
    const notes = await openNotes();
    onTestFinished(async () => void (await notes.close()));
    vi.useFakeTimers({ now: BEGIN_MS });
    onTestFinished(() => void vi.useRealTimers());
    await using locks = await connect('memory:');
    const holdfast = await notes.guard({ locks });
    const schedule = holdfast.schedule(NAME, EACH_MINUTE, (tx, run) =>
      notes.write(tx, 'faked', run.id),
    );
    await vi.advanceTimersByTimeAsync(90_000);
    await schedule.stop();
    await holdfast.close();
    expect(await notes.readAll()).toMatchObject({ faked: FIRST_RUN });
  });

  test("Vitest's fake timers start a job that's delayed by a day", async ({ onTestFinished }) => {
    const notes = await openNotes();
    onTestFinished(async () => void (await notes.close()));
    vi.useFakeTimers({ now: BEGIN_MS });
    onTestFinished(() => void vi.useRealTimers());
    await using locks = await connect('memory:');
    const holdfast = await notes.guard({ locks });
    const reminders = holdfast.defineJob('remind', () => (Date.now() - BEGIN_MS) / 3_600_000);
    await reminders.enqueue(undefined, { id: 'plain', delay: '24h' });
    await reminders.enqueue(undefined, { id: 'keyed', delay: '24h', orderingKey: 'ada' });
    await reminders.enqueue(undefined, { id: 'sooner', delay: '1h', orderingKey: 'ada' });
    await vi.advanceTimersByTimeAsync(3_600_000);
    expect(await reminders.enqueueAndWait(undefined, { id: 'sooner' })).toBe(1);
    expect(await reminders.get('plain')).toMatchObject({ state: 'delayed' });
    await vi.advanceTimersByTimeAsync(23 * 3_600_000);
    expect([
      await reminders.enqueueAndWait(undefined, { id: 'plain' }),
      await reminders.enqueueAndWait(undefined, { id: 'keyed' }),
    ]).toEqual([24, 24]);
    await holdfast.close();
  });
}

function useStore(name: StoreName): (onStatement?: (text: string) => void) => Promise<Notes> {
  const cleanups: (() => unknown)[] = [];
  let address: string;
  beforeAll(async () => {
    const scratch = freshDirectory('schedules');
    cleanups.push(() => rmSync(scratch, { recursive: true }));
    ({ address } = await (await STORES[name]()).start({
      scratch,
      cleanup: (one) => void cleanups.unshift(one),
    }));
  });
  afterAll(async () => {
    for (const cleanup of cleanups) await cleanup();
  });
  return async (onStatement) => (await STORES[name]()).open(address, onStatement);
}

function useHooks(): void {
  const { run } = Transaction.prototype;
  beforeAll(() => {
    const spy = vi.spyOn(Transaction.prototype, 'run');
    spy.mockImplementation(async function (this: Transaction, body, keys) {
      const { clock, isInternal } = this.plan;
      const hook = 'runOnTables' in this.driver ? hooks.get(clock) : undefined;
      const decide = async () => {
        const value = await body();
        await hook?.('before the decision commits');
        return value;
      };
      const result = await run.call(this, hook && isInternal ? decide : body, keys);
      if (!isInternal && result.kind === 'committed') await hook?.('after the callback commits');
      return result;
    });
    return () => spy.mockRestore();
  });
}

/** Resolves once the replica is frozen. Closing the replica unfreezes it. */
function freezeAt({ clock, freeze }: Replica<DatabaseScheduler>, step: Step): Promise<void> {
  return new Promise((resolve) => {
    hooks.set(clock, (reached) => {
      if (reached !== step) return undefined;
      hooks.delete(clock);
      freeze();
      resolve();
      return new Promise<void>((wake) => clock.wakeAt(clock.now(), wake));
    });
  });
}
