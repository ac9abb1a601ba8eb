/**
 * Sample application tests that share one development database. For Vitest, `jest` is replaced with
 * `vi`.
 */
import { Test, type TestingModule } from '@nestjs/testing';
import { connect, LockClient } from 'holdfast';
import { Sale, Shop, ShopModule } from './shop';

const HOUR_MS = 3_600_000;
let app: TestingModule;
let shop: Shop;

async function start(url: string | undefined) {
  app = await Test.createTestingModule({ imports: [ShopModule] })
    .overrideProvider(LockClient)
    .useValue(await connect(url))
    .compile();
  shop = (await app.init()).get(Shop);
  await shop.dataSource.manager.clear(Sale);
}

afterEach(async () => {
  await app.close();
  jest.useRealTimers();
});

describe.each(['before', 'after'])('%s the application has used the database', () => {
  describe('under fake timers', () => {
    beforeEach(async () => {
      jest.useFakeTimers({ now: new Date('2030-01-01T01:59:00Z'), doNotFake: ['nextTick'] });
      await start('memory:');
    });

    test('a seat is sold once', async () => {
      expect(await Promise.all([shop.book('7'), shop.book('7')])).toEqual(['sold', 'taken']);
    });

    test('a stale holder cannot book', async () => {
      const stale = await shop.locks.withLock('seats/7', String);
      await shop.book('7');
      const late = shop.holdfast.withFence(stale, (tx) => tx.insert(Sale, { seat: '7' }), {
        lock: 'seats/7',
      });
      await expect(late).rejects.toMatchObject({ code: 'stale-token' });
    });

    test('a nested booking is a deadlock', async () => {
      const nested = shop.holdfast.withLock('seats/7', async () => {
        await Promise.all([shop.book('7'), jest.advanceTimersByTimeAsync(11_000)]);
      });
      await expect(nested).rejects.toMatchObject({ code: 'deadlock' });
    });

    test('acquire gives up when its waitTimeout has passed', async () => {
      await shop.locks.acquire('a');
      const waiting = shop.locks.acquire('a', { waitTimeout: '5m' }).catch(({ code }) => code);
      await jest.advanceTimersByTimeAsync(6 * 60_000);
      expect(await waiting).toBe('not-acquired');
    });

    test('a job runs even though another test used the same ID', async () => {
      await shop.holdfast.defineJob<string>('sale').enqueueAndWait('7', { id: 'first' });
      expect(await shop.book('7')).toBe('taken');
    });

    test('the nightly schedule makes a sold seat available again', async () => {
      await shop.book('7');
      await jest.advanceTimersByTimeAsync(10 * 60_000);
      await shop.reopening.stop();
      expect(await shop.book('7')).toBe('sold');
    });
  });

  test('the application itself books', async () => {
    await start(process.env.DATABASE_URL);
    expect(await shop.book('7')).toBe('sold');
    await shop.locks.withLock('seats/7', () => {}, { guards: [shop.holdfast] });
  });
});

test('two nights have two reports', async () => {
  jest.useFakeTimers({ now: new Date('2030-01-01T02:59:00Z'), doNotFake: ['nextTick'] });
  await start('memory:');
  await jest.advanceTimersByTimeAsync(25 * HOUR_MS);
  expect(shop.reports).toBe(2);
}, 120_000);
