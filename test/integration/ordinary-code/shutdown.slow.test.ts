/**
 * Tests deployments during a job that sends emails and swallows their errors. A guard that's
 * draining holds back the `closed` errors of every guard in the process, so these tests run one at
 * a time.
 */
import { describe, type TestContext, test } from 'vitest';
import { hasPostgres } from '#support/postgres-backend.ts';
import type { CloseOptions, Job } from '../../../packages/holdfast/src/index.ts';
import { LIBRARIES, type Replica, times, usePostgres, type Wrap } from './app.ts';

const startApp = usePostgres();
const USERS = times(8, (at) => `user-${at}`);
const DRAIN = { drain: '1h' } as const;

/** Holds up the first email, and with it the others, until the deployment has started. */
class Mailer {
  readonly sent: string[] = [];
  readonly #isSending = Promise.withResolvers<void>();
  readonly #isDeploying = Promise.withResolvers<void>();
  #first: Promise<unknown> | undefined;

  sendAll(effects: Pick<Job<unknown>, 'effect'>, wrap: Wrap): Promise<unknown> {
    const send = (user: string) =>
      effects.effect(user, async () => {
        this.#isSending.resolve();
        await this.#isDeploying.promise;
        this.sent.push(user);
      });
    const sendInTurn = async (user: string) => {
      await this.#first;
      return await send(user);
    };
    return Promise.allSettled(
      USERS.map((user) =>
        wrap(() => {
          if (this.#first) return sendInTurn(user);
          this.#first = send(user).catch(() => {});
          return this.#first;
        }),
      ),
    );
  }

  async deploy(replicas: readonly Replica[], options: CloseOptions = DRAIN): Promise<void> {
    await this.#isSending.promise;
    const closing = replicas.map(({ holdfast }) => holdfast.close(options));
    this.#isDeploying.resolve();
    await Promise.all(closing);
  }
}

async function setUp(context: TestContext) {
  const app = await startApp(context);
  return { app, old: await app.open(), next: await app.open(), mailer: new Mailer() };
}

describe.skipIf(!hasPostgres).each([...LIBRARIES, 'fastq'] as const)('behind %s', (library) => {
  const ENDINGS: Record<string, (job: Job<unknown, number>) => unknown> = {
    returns() {},
    'saves a checkpoint': (job) => job.saveCheckpoint(1),
    finishes: (job) => job.complete(() => {}),
  };

  test.for(Object.entries(ENDINGS))(
    'the next replica sends the emails that a shutdown interrupted, even if the old handler %s',
    async ([, end], context) => {
      const { app, old, next, mailer } = await setUp(context);
      const define = ({ holdfast }: Replica) =>
        holdfast.defineJob(
          'newsletter',
          async (_, job) => {
            if (job.checkpoint) return;
            await mailer.sendAll(holdfast, app.wrapIn(library, 1));
            await end(job);
          },
          { initialCheckpoint: 0 },
        );
      await define(old).enqueue(undefined, { id: 'a' });
      await mailer.deploy([old], {});
      context.expect(mailer.sent).toHaveLength(1);
      await define(next).enqueueAndWait(undefined, { id: 'a' });
      context.expect(mailer.sent.sort()).toEqual(USERS);
    },
  );

  test('an atMostOnce job sends all its emails during the drain', async (context) => {
    const { app, old, next, mailer } = await setUp(context);
    const send = () => mailer.sendAll(old.holdfast, app.wrapIn(library, 1)).then(() => {});
    await old.holdfast
      .defineJob('newsletter', send, { atMostOnce: true })
      .enqueue(undefined, { id: 'a' });
    await mailer.deploy([old]);
    const job = await next.holdfast.jobs.get('newsletter', 'a');
    context.expect(job).toMatchObject({ state: 'completed', attempts: 1 });
    context.expect(mailer.sent.sort()).toEqual(USERS);
  });

  test("a job fails if it doesn't await its effects", async (context) => {
    const app = await startApp(context);
    const { holdfast } = await app.open();
    const wrap = app.wrapIn(library, 2);
    const isCalling = Promise.withResolvers<void>();
    const jobs = holdfast.defineJob('newsletter', async (_, job) => {
      for (const user of USERS)
        wrap(() => {
          isCalling.resolve();
          return job.effect(user, () => {});
        }).catch(() => {});
      await isCalling.promise;
    });
    await context
      .expect(jobs.enqueueAndWait(undefined, { id: 'a' }))
      .rejects.toThrow('job.effect was still pending');
  });
});

describe.skipIf(!hasPostgres)('a job that swallows errors', () => {
  test("isn't done if another guard's shutdown rejected its emails", async (context) => {
    const { app, old, next, mailer } = await setUp(context);
    const other = await app.open();
    const send = () => mailer.sendAll(other.holdfast, app.wrapIn('p-limit', 1)).then(() => {});
    await old.holdfast.defineJob('newsletter', send).enqueue(undefined, { id: 'a' });
    await mailer.deploy([old, other]);
    context
      .expect(await next.holdfast.jobs.get('newsletter', 'a'))
      .toMatchObject({ state: 'waiting' });
  });

  test("isn't done if another guard's shutdown rejected the emails that it queued in fastq", async (context) => {
    const { app, old, next, mailer } = await setUp(context);
    const other = await app.open();
    const queue = app.wrapIn('fastq', 1);
    const areQueued = Promise.withResolvers<void>();
    void queue(() => areQueued.promise);
    const send = async () => {
      const sending = mailer.sendAll(other.holdfast, queue);
      areQueued.resolve();
      await sending;
    };
    await old.holdfast.defineJob('newsletter', send).enqueue(undefined, { id: 'a' });
    // Holdfast can't tell that the job is waiting for these calls, so it waits out the drain.
    await mailer.deploy([old, other], { drain: '2s' });
    context
      .expect(await next.holdfast.jobs.get('newsletter', 'a'))
      .toMatchObject({ state: 'waiting' });
  });

  test("sends all its emails if fastq runs them in a cancelled job's context", async (context) => {
    const app = await startApp(context);
    const { holdfast } = await app.open();
    const queue = app.wrapIn('fastq', 1);
    const [isQueueBusy, areQueued] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const sent: string[] = [];
    const blockQueue = async () => {
      await queue(() => {
        isQueueBusy.resolve();
        return areQueued.promise;
      });
      await new Promise(() => {});
    };
    await holdfast.defineJob('cancelled', blockQueue).enqueue(undefined, { id: 'a' });
    await isQueueBusy.promise;
    await holdfast.jobs.cancel('cancelled', 'a');
    const send = async () => {
      const sending = USERS.map((id) => queue(() => holdfast.effect(id, () => sent.push(id))));
      areQueued.resolve();
      await Promise.allSettled(sending);
    };
    await holdfast.defineJob('newsletter', send).enqueueAndWait(undefined, { id: 'a' });
    context.expect(sent).toEqual(USERS);
  });
});
