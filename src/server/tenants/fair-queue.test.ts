import { beforeEach, describe, expect, test } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { FairQueue, type TenantQueue } from './fair-queue.ts';

let clock: ManualClock;
let queue: FairQueue;
let ran: string[];
/** Waiting requests run in rounds at this interval, with a millisecond of work in each. */
const ROUND_MS = 50;

beforeEach(() => {
  clock = new ManualClock();
  queue = new FairQueue(clock);
  ran = [];
});

const send = (tenant: TenantQueue, name: string, costMs = 0.5): Promise<unknown> =>
  tenant.run(costMs, async () => ran.push(name));

function sendMany(tenant: TenantQueue, name: string, times: number, costMs = 0.5): void {
  for (let at = 0; at < times; at++) void send(tenant, name, costMs).catch(() => {});
}

/** Uses up the tenant's share for the next second, so that its requests run only in turns. */
function overdraw(tenant: TenantQueue): void {
  void send(tenant, 'overdraw', 105);
}

const count = (name: string): number => ran.filter((each) => each === name).length;

describe('a tenant that is alone', () => {
  test('never waits, however many requests it sends', () => {
    sendMany(queue.addTenant(), 'a', 5_000);
    expect(count('a')).toBe(5_000);
    expect(clock.pending).toBe(0);
  });

  test('runs its waiting requests a minute after the last request of another tenant', () => {
    const [noisy, other] = [queue.addTenant(), queue.addTenant()];
    void send(other, 'other');
    sendMany(noisy, 'noisy', 1_000, 2_000);
    expect(count('noisy')).toBe(1);
    clock.advance(61_000);
    expect(count('noisy')).toBe(1_000);
    expect(clock.pending).toBe(0);
  });
});

describe('a tenant that is not alone', () => {
  test('does not wait after an idle second, however busy it was while it was alone', () => {
    const [busy, other] = [queue.addTenant(), queue.addTenant()];
    sendMany(busy, 'busy', 10_000);
    void send(other, 'other');
    clock.advance(1_100);
    void send(busy, 'busy');
    expect(count('busy')).toBe(10_001);
  });

  test('does a millisecond of work in each round after it has used up its share', () => {
    const [noisy, quiet] = [queue.addTenant(), queue.addTenant()];
    void send(quiet, 'quiet');
    overdraw(noisy);
    sendMany(noisy, 'noisy', 100, 0.25);
    expect(count('noisy')).toBe(0);
    clock.advance(ROUND_MS);
    expect(count('noisy')).toBe(4);
    clock.advance(ROUND_MS * 5);
    expect(count('noisy')).toBe(24);
  });

  test('gets 5 ms at once and then a tenth of the time, however many requests it sends', () => {
    const [noisy, quiet] = [queue.addTenant(), queue.addTenant()];
    void send(quiet, 'quiet');
    sendMany(noisy, 'noisy', 1_000, 0.25);
    expect(count('noisy')).toBe(21);
    clock.advance(1_000);
    expect(count('noisy') - 21).toBe(404);
  });

  test('gets no share for requests that have turned out to cost much more than their estimate', async () => {
    const [noisy, quiet] = [queue.addTenant(), queue.addTenant()];
    void send(quiet, 'quiet');
    overdraw(noisy);
    const work = async (): Promise<void> => {
      ran.push('noisy');
      await Promise.resolve();
      noisy.finished(20);
      noisy.charge(20);
    };
    for (let i = 0; i < 200; i++) void noisy.run(0.05, work);
    for (let ms = 0; ms < 4_000; ms += ROUND_MS) {
      clock.advance(ROUND_MS);
      await Promise.resolve();
    }
    // The tenant gets two turns, each with an estimated millisecond of work and followed by a pause of two seconds.
    expect(count('noisy')).toBeLessThanOrEqual(42);
  });

  test('has no share for ten times as long as its costly requests took', () => {
    const [noisy, quiet] = [queue.addTenant(), queue.addTenant()];
    void send(quiet, 'quiet');
    void send(noisy, 'costly');
    noisy.charge(600);
    clock.advance(5_000);
    sendMany(noisy, 'noisy', 3, 0.05);
    expect(count('noisy')).toBe(0);
  });

  test('works off a burst while it goes on with requests for 5 % of the time', () => {
    const [busy, quiet] = [queue.addTenant(), queue.addTenant()];
    void send(quiet, 'quiet');
    sendMany(busy, 'busy', 100);
    for (let ms = 0; ms < 2_000; ms += 10) {
      clock.advance(10);
      void send(busy, 'busy');
    }
    expect(count('busy')).toBe(300);
  });

  test('never waits if it has few requests, however many others wait', () => {
    const [noisy, quiet] = [queue.addTenant(), queue.addTenant()];
    void send(quiet, 'quiet');
    sendMany(noisy, 'noisy', 500);
    for (let at = 0; at < 100; at++) {
      clock.advance(10);
      void send(quiet, 'quiet');
      expect(count('quiet')).toBe(at + 2);
    }
  });

  test('takes turns with another tenant that waits, one request of each', () => {
    const [first, second, quiet] = [queue.addTenant(), queue.addTenant(), queue.addTenant()];
    void send(quiet, 'quiet');
    for (const tenant of [first, second]) overdraw(tenant);
    sendMany(first, 'first', 200);
    sendMany(second, 'second', 50);
    ran = [];
    clock.advance(ROUND_MS * 10);
    expect(count('first')).toBe(10);
    expect(count('second')).toBe(10);
  });

  test('waits several rounds after a request that costs more than one round', () => {
    const [noisy, quiet] = [queue.addTenant(), queue.addTenant()];
    void send(quiet, 'quiet');
    sendMany(noisy, 'noisy', 20, 10);
    const before = count('noisy');
    clock.advance(ROUND_MS);
    expect(count('noisy')).toBe(before + 1);
    clock.advance(ROUND_MS * 9);
    expect(count('noisy')).toBe(before + 1);
    clock.advance(ROUND_MS);
    expect(count('noisy')).toBe(before + 2);
  });

  test('waits several rounds after a request that cost more than estimated', async () => {
    const [noisy, quiet] = [queue.addTenant(), queue.addTenant()];
    void send(quiet, 'quiet');
    overdraw(noisy);
    sendMany(noisy, 'noisy', 60);
    clock.advance(ROUND_MS);
    const before = count('noisy');
    noisy.charge(3);
    clock.advance(ROUND_MS * 3);
    expect(count('noisy')).toBe(before);
    clock.advance(ROUND_MS);
    expect(count('noisy')).toBeGreaterThan(before);
  });

  test('does not pay for a costly request of another tenant', () => {
    const [costly, second] = [queue.addTenant(), queue.addTenant()];
    sendMany(second, 'second', 20);
    sendMany(costly, 'costly', 3, 10_000);
    sendMany(second, 'second', 20);
    clock.advance(ROUND_MS * 12);
    expect(count('second')).toBe(40);
    expect(count('costly')).toBe(2);
  });

  test('pauses after it blocked the event loop, and other tenants continue', () => {
    const [noisy, second, quiet] = [queue.addTenant(), queue.addTenant(), queue.addTenant()];
    void send(quiet, 'quiet');
    // These cost too much to run within the share.
    sendMany(noisy, 'noisy', 60, 6);
    overdraw(second);
    sendMany(second, 'second', 38);
    noisy.finished(5);
    // No effect: it is within its share.
    quiet.finished(5);
    ran = [];
    clock.advance(ROUND_MS * 24);
    expect(count('noisy')).toBe(0);
    expect(count('second')).toBe(38);
    void send(quiet, 'quiet');
    expect(count('quiet')).toBe(1);
    clock.advance(ROUND_MS * 2);
    expect(count('noisy')).toBeGreaterThan(0);
  });

  test('does not use up a round with cancelled requests', async () => {
    const [noisy, quiet] = [queue.addTenant(), queue.addTenant()];
    void send(quiet, 'quiet');
    sendMany(noisy, 'noisy', 11);
    const caller = new AbortController();
    const work = async (): Promise<unknown> => ran.push('abandoned');
    const abandoned = Array.from({ length: 100 }, () => noisy.run(0.5, work, caller.signal));
    const settled = Promise.allSettled(abandoned);
    void send(noisy, 'last');
    caller.abort();
    clock.advance(ROUND_MS);
    expect(count('last')).toBe(1);
    for (const { status } of await settled) expect(status).toBe('rejected');
    expect(count('abandoned')).toBe(0);
  });

  test('can have at most 1,024 waiting requests', async () => {
    const [noisy, quiet] = [queue.addTenant(), queue.addTenant()];
    void send(quiet, 'quiet');
    const sent = Array.from({ length: 1_100 }, () => send(noisy, 'noisy'));
    const answers = Promise.allSettled(sent);
    const atOnce = count('noisy');
    await expect(sent.at(-1)).rejects.toMatchObject({
      code: 'resource-exhausted',
      outcome: 'rejected',
    });
    clock.advance(ROUND_MS * 1_024);
    await answers;
    expect(count('noisy') - atOnce).toBe(1_024);
  });

  test('can send others at once when it cancels its waiting requests', async () => {
    const [noisy, quiet] = [queue.addTenant(), queue.addTenant()];
    void send(quiet, 'quiet');
    sendMany(noisy, 'noisy', 11);
    const caller = new AbortController();
    const wait = () => noisy.run(0.5, async () => {}, caller.signal).catch(({ code }) => code);
    const cancelled = Array.from({ length: 1_100 }, wait);
    caller.abort();
    expect(noisy.waiting.length).toBeLessThanOrEqual(11);
    const last = send(noisy, 'last');
    clock.advance(ROUND_MS * 11);
    expect(await last).toBeGreaterThan(0);
    expect(new Set(await Promise.all(cancelled))).toEqual(
      new Set(['cancelled', 'resource-exhausted']),
    );
  });

  test('gets an error for its waiting requests when the server shuts down', async () => {
    const [noisy, quiet] = [queue.addTenant(), queue.addTenant()];
    void send(quiet, 'quiet');
    sendMany(noisy, 'noisy', 50);
    const waiting = send(noisy, 'last');
    queue.close();
    await expect(waiting).rejects.toMatchObject({ code: 'unavailable', outcome: 'rejected' });
    await expect(send(noisy, 'late')).rejects.toMatchObject({ code: 'unavailable' });
    expect(clock.pending).toBe(0);
  });
});
