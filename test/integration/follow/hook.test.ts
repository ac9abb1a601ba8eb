/**
 * Checks that the `holdfast.follow` hook coexists with tracers, spies, NestJS, and a second copy of
 * Holdfast.
 */

import { NestFactory } from '@nestjs/core';
import { PgInstrumentation } from '@opentelemetry/instrumentation-pg';
import {
  InMemorySpanExporter,
  SimpleSpanProcessor,
  TracerProvider,
} from '@opentelemetry/sdk-trace';
import { PrismaPg } from '@prisma/adapter-pg';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { openPrisma } from '#support/orms/libraries.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { listLockSchedules, makeOverdue, YEARLY } from '#support/schedules.ts';
import { eventually } from '#support/waiting.ts';
import {
  Cron,
  DatabaseCron,
  DefineJob,
  HoldfastModule,
} from '../../../packages/holdfast/src/integrations/nestjs.ts';
import { FAILURE, type Guard, INSERT, loadCopyOfPg, outcomeOf, STALE, useShop } from './shop.ts';

describe.skipIf(!hasPostgres)('follow', () => {
  const shop = useShop();

  test('pg is patched only if the `follow` option is set', async () => {
    const copy = loadCopyOfPg();
    const pool = shop.openPoolOf(copy);
    const prototypes = [copy.Client.prototype, Object.getPrototypeOf(copy.Pool.prototype)];
    const describeAll = () =>
      prototypes.map((one) =>
        Reflect.ownKeys(one).map((key) => Reflect.getOwnPropertyDescriptor(one, key)),
      );
    const before = describeAll();
    const holdfast = await shop.openWithoutFollow(pool);
    await holdfast.withLock(shop.seat, (tx) => tx.query(INSERT, [shop.seat, 'ann']));
    expect(describeAll()).toEqual(before);
    await shop.open({}, pool);
    expect(describeAll()).not.toEqual(before);
  });

  test("restoring a spy after startup doesn't undo the patch to pg", async () => {
    const copy = loadCopyOfPg();
    const spies = [
      vi.spyOn(copy.Client.prototype, 'query'),
      vi.spyOn(Object.getPrototypeOf(copy.Pool.prototype), 'connect'),
    ];
    const { holdfast, pool, sell } = await shop.open({}, shop.openPoolOf(copy));
    for (const spy of spies) spy.mockRestore();
    const late = shop.followReplaced(holdfast, async () => {
      const busy = holdfast.outside(() =>
        Promise.all(Array.from({ length: 20 }, () => pool.query('select'))),
      );
      await sell('old').finally(() => busy);
    });
    await expect(late).rejects.toMatchObject(STALE);
  });

  test("OpenTelemetry sees the application's statement without the token check", async () => {
    const exporter = new InMemorySpanExporter();
    const tracing = new PgInstrumentation();
    onTestFinished(() => tracing.disable());
    tracing.setTracerProvider(
      new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }),
    );
    const { holdfast, sell } = await shop.open({}, shop.openPoolOf(loadCopyOfPg()));
    for (const isOn of [true, false, true]) {
      tracing[isOn ? 'enable' : 'disable']();
      await holdfast.follow(shop.seat, async () => {
        exporter.reset();
        await sell('ann');
        const queries = exporter
          .getFinishedSpans()
          .filter(({ name }) => name.startsWith('pg.query'));
        expect(queries.map(({ name }) => name)).toEqual(
          isOn ? [expect.stringMatching(/insert/i)] : [],
        );
      });
      await expect(shop.followReplaced(holdfast, () => sell('old'))).rejects.toMatchObject(STALE);
    }
  });

  test("two copies of Holdfast respect each other's outside() calls", async () => {
    const { holdfast, pool, sell } = await shop.open();
    vi.resetModules();
    const copy = await import('../../../packages/holdfast/src/database/postgres/index.ts');
    const plugin = await import('../../../packages/holdfast/src/follow/index.ts');
    await using second = await copy.createHoldfast(pool, {
      locks: shop.locks,
      follow: plugin.followQueries(),
    });
    await shop.followReplaced(holdfast, () => second.outside(() => sell('outside')));
    await shop.followReplaced(second, () => holdfast.outside(() => sell('outside')));
    await expect(shop.followReplaced(second, () => sell('old'))).rejects.toMatchObject(STALE);
    expect(await shop.sales()).toEqual(['outside', 'outside']);
  });

  test("following Prisma's pg pool is rejected until a guard has been opened on the PrismaClient", async () => {
    const { holdfast, pool } = await shop.open();
    const { client } = await openPrisma(new PrismaPg(pool));
    const refusal = { code: 'unsupported', message: expect.stringContaining('PrismaClient') };
    await expect(shop.open({}, pool)).rejects.toMatchObject(refusal);
    await expect(holdfast.follow(shop.seat, () => {})).rejects.toMatchObject(refusal);
    await shop.open({}, client as never);
    await holdfast.follow(shop.seat, () => {});
  });

  describe('as a decorator option', () => {
    async function start(
      holdfast: Pick<Guard, 'jobs' | 'close'>,
      decorator: MethodDecorator,
      work: (...args: never[]) => unknown,
    ) {
      class Service {
        run = work;
      }
      decorator(Service.prototype, 'run', {});
      const imports = [HoldfastModule.forRootAsync({ database: { useFactory: () => holdfast } })];
      const root = { module: class Root {}, imports, providers: [Service] };
      const app = await NestFactory.createApplicationContext(root, {
        logger: false,
        abortOnError: false,
      });
      onTestFinished(() => app.close());
    }

    test.each([true, false])(
      "`follow` blocks writes from a failed method's leftover tasks (follow: %s)",
      async (follow) => {
        const [forTick, forJob] = [await shop.open(), await shop.open()];
        const ended = Promise.withResolvers<void>();
        const leftovers: Promise<unknown>[] = [];
        const method = async (payloadOrRun: unknown) => {
          await forTick.sell(typeof payloadOrRun === 'string' ? payloadOrRun : 'tick');
          leftovers.push(ended.promise.then(() => forTick.sell('old')));
          throw FAILURE;
        };
        await makeOverdue(shop.locks, shop.seat);
        await start(forTick.holdfast, Cron(YEARLY, { name: shop.seat, follow }), method);
        await start(forJob.holdfast, DefineJob(shop.seat, { retries: 0, follow }), method);
        await eventually(
          async () =>
            (await listLockSchedules(shop.locks)).some(
              ({ name, lastRun }) => name === shop.seat && lastRun?.endedAtMs,
            ) && !(await shop.locks.inspect(shop.seat)).holder,
          'the scheduled run',
        );
        await outcomeOf(
          forJob.holdfast.defineJob<string>(shop.seat).enqueueAndWait('job', { id: '1' }),
        );
        ended.resolve();
        await Promise.allSettled(leftovers);
        expect(await shop.sales()).toEqual(
          follow ? ['tick', 'job'] : ['tick', 'job', 'old', 'old'],
        );
      },
    );

    test('startup fails if a decorator sets `follow` but the guard was opened without followQueries()', async () => {
      const holdfast = await shop.openWithoutFollow();
      await expect(start(holdfast, DefineJob('a', { follow: true }), () => {})).rejects.toThrow(
        '{ follow: followQueries() }',
      );
      expect(() => DatabaseCron('* * * * *', { name: 'a', follow: true } as never)).toThrow(
        '@DefineJob',
      );
    });
  });
});
