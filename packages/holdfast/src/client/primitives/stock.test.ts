/** Tests stocks and their shares, including what a holder can do after its share is reclaimed. */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { GOOD_CONDITIONS } from '../../../../../test/suites/simulation/network.ts';
import { SimulatedWorld } from '../../../../../test/suites/simulation/world.ts';
import type { Backend } from '../../backend/contract.ts';
import { openMemoryBackend } from '../../backend/memory.ts';
import { type FileGuard, guardFiles } from '../../guard/file/index.ts';
import {
  dropRequest,
  dropResponse,
  type FaultyBackend,
  faultyBackend,
  type InstalledFault,
  onMethod,
} from '../../testing/index.ts';
import { type BackendCall, onCall } from '../../testing/verdicts.ts';
import { LockClient } from '../client.ts';
import { Share } from '../offline/share.ts';
import type { Stock } from './stock.ts';

let backend: Backend;
let locks: LockClient;
beforeEach(async () => {
  backend = openMemoryBackend();
  locks = new LockClient(backend, { namespace: 'hall/', holder: 'office' });
  return async () => {
    await locks.close();
    await backend.close();
  };
});

describe('a share of a stock', () => {
  it("can't use more units than it was given", async () => {
    const seats = locks.stock('seats');
    expect(await seats.add(10)).toBe(10);
    const [a, b] = [await seats.share(6), await seats.share(6)];
    expect([a.left, b.left]).toEqual([6, 4]);
    expect([a.take(5), a.take(2), a.take(), a.take()]).toEqual([true, false, true, false]);
    await expect(seats.share(1)).rejects.toMatchObject({ code: 'not-acquired' });
    a.add(2);
    await seats.release(a);
    expect(await seats.refill(b, 5)).toBe(6);
    expect((await seats.inspect()).free).toBe(0);
    expect(() => a.take()).toThrow('was released or reclaimed');
    await seats.release(a);
    await seats.release(b);
    expect(await seats.inspect()).toEqual({ free: 6, shares: [] });
  });

  it('can be resumed after a restart without contacting the backend', async () => {
    const seats = locks.stock('seats');
    await seats.add(10);
    const first = await seats.share(4);
    const text = String(first);
    first.take(3);
    // The share was serialized before this refill, so it resumes with fewer units than it was
    // given.
    await seats.refill(first, 2);
    first.take(3);
    expect(() => Share.resume(text, { used: 0.5 })).toThrow('used: expected a whole number');
    const again = Share.resume(text, { used: 6 });
    expect([again.id, again.left, again.take()]).toEqual([first.id, 0, false]);
    expect(await seats.refill(again, 1)).toBe(1);
    await seats.release(again);
    expect((await seats.inspect()).free).toBe(4);
    expect(() => Share.resume(String(again), { used: 6 })).toThrow('was no longer held');
    expect(() => Share.resume('{"lock":"a","token":1}', { used: 6 })).toThrow(
      "Can't parse the share",
    );
  });

  it('can only be released to the stock that it came from', async () => {
    const share = await locks.stock('seats').share(0);
    await expect(locks.stock('other').release(share)).rejects.toThrow(
      'Expected a share of the stock "other"',
    );
    await expect(locks.stock('seats').refill(share, -1)).rejects.toMatchObject({
      code: 'invalid-argument',
    });
    expect(() => share.take(0.5)).toThrow('whole number');
  });
});

it("a stock can't be reduced by more than its free units", async () => {
  const seats = locks.stock('seats');
  await seats.add(10);
  await seats.share(7);
  await expect(seats.add(-4)).rejects.toMatchObject({ code: 'not-acquired', outcome: 'rejected' });
  expect(await seats.add(-3)).toBe(0);
  await expect(seats.add(0.5)).rejects.toMatchObject({ code: 'invalid-argument' });
});

it("units aren't counted twice if a restore loses a share's refill", async () => {
  const seats = locks.stock('seats');
  await seats.add(10);
  const share = await seats.share(4);
  const backup = (await backend.records({ prefix: 'hall/', limit: 9 })).items;
  await seats.refill(share, 3);
  share.take(6);
  for (const { key, value } of backup)
    await locks.cell(key.slice('hall/'.length)).update(() => value);
  await seats.release(share);
  expect(await seats.inspect()).toEqual({ free: 4, shares: [] });
});

it('units are never lost or duplicated, no matter which backend response is lost', async () => {
  for (let lost = 1; ; lost++) {
    const faulty = faultyBackend(openMemoryBackend(), {});
    const client = new LockClient(faulty, { log: () => {} });
    const seats = client.stock('seats');
    const fault = faulty.inject(onCall(lost, dropResponse()));
    await seats.add(10);
    const [kept, left] = [await seats.share(4), await seats.share(4)];
    kept.take(3);
    left.take(1);
    await seats.refill(kept, 1);
    await seats.release(kept);
    expect(await seats.reclaim(left.id, () => 1), `answer ${lost}`).toBe(3);
    expect(await seats.inspect(), `answer ${lost}`).toEqual({ free: 6, shares: [] });
    const { hits } = fault;
    await client.close();
    await faulty.close();
    if (hits === 0) {
      expect(lost).toBeGreaterThan(10);
      return;
    }
  }
});

describe('reserved units return to the stock if the `share` call never gets a response,', () => {
  let network: FaultyBackend;
  let world: SimulatedWorld;
  beforeEach(async () => {
    const networks: FaultyBackend[] = [];
    world = await SimulatedWorld.open({
      seed: 1,
      ttlMs: 10_000,
      processes: 2,
      drift: 0.05,
      conditions: GOOD_CONDITIONS,
      wrap: (backend) => {
        networks.push(faultyBackend(backend));
        return networks.at(-1)!;
      },
    });
    network = networks[0]!;
    return () => world.dispose();
  });

  const finish = async <T>(work: Promise<T>): Promise<T> => {
    let isOver = false;
    const done = work.finally(() => {
      isOver = true;
    });
    done.catch(() => {});
    await world.run(world.clock.now() + 3_600_000, () => isOver);
    return await done;
  };

  /** The request for a share is applied, but its response is lost. */
  const loseShare = async (seats: Stock): Promise<InstalledFault> => {
    await finish(seats.add(10));
    const outage = network.inject(onMethod('apply', dropResponse()));
    const asking = finish(seats.share(4, { waitTimeout: 1_000 }));
    await expect(asking).rejects.toMatchObject({ outcome: 'unknown' });
    return outage;
  };

  it('after an outage of any length', async () => {
    const seats = world.processes[0]!.client.stock('seats');
    const outage = await loseShare(seats);
    await world.run(world.clock.now() + 600_000);
    outage.uninstall();
    await world.run(world.clock.now() + 60_000);
    expect(await finish(seats.inspect())).toEqual({ free: 10, shares: [] });
  });

  it('even if the first attempt to return them is lost too', async () => {
    const [seats, others] = world.processes.map(({ client }) => client.stock('seats'));
    const outage = await loseShare(seats!);
    let isCut = false;
    const isReturn = ({ method, request }: BackendCall): boolean =>
      method === 'apply' && JSON.stringify(request).includes('"value":null');
    const second = network.inject((call) => {
      isCut ||= isReturn(call);
      return isCut ? dropRequest() : undefined;
    });
    outage.uninstall();
    await world.run(world.clock.now() + 60_000);
    expect(isCut).toBe(true);
    expect(await finish(others!.add(1))).toBe(7);
    second.uninstall();
    await world.run(world.clock.now() + 60_000);
    expect(await finish(others!.inspect())).toEqual({ free: 11, shares: [] });
  });
});

describe('a share that the stock has reclaimed', () => {
  /** Each share has a file that records the seats sold from it. */
  async function openSales(): Promise<FileGuard> {
    const folder = await mkdtemp(join(tmpdir(), 'holdfast-stock-'));
    const sales = await guardFiles(folder, { lock: 'hall/seats/{name}' });
    onTestFinished(async () => {
      await sales.close();
      await rm(folder, { recursive: true, force: true });
    });
    return sales;
  }
  const count = async (sales: FileGuard, fence: Share): Promise<number> =>
    String(await sales.withFence(fence, (dir) => dir.read(fence.id))).length;

  it("returns only the units that it hasn't recorded as used", async () => {
    const sales = await openSales();
    const seats = locks.stock('seats');
    await seats.add(10);
    const lost = await seats.share(8);
    await sales.withFence(lost, (dir) => dir.append(lost.id, 'xxx'));
    expect(lost.take(5)).toBe(true);

    expect(await seats.reclaim(lost.id, (fence) => count(sales, fence))).toBe(5);
    expect(await seats.inspect()).toEqual({ free: 7, shares: [] });
    // The process was paused, and does not know that its share was reclaimed.
    expect(lost.take()).toBe(true);
    await expect(
      sales.withFence(String(lost), (dir) => dir.append(lost.id, 'x')),
    ).rejects.toMatchObject({ code: 'stale-token' });
    await expect(seats.refill(lost, 1)).rejects.toMatchObject({ code: 'lock-lost' });
    expect(await seats.reclaim(lost.id, () => 0)).toBe(0);
  });

  it('is returned only once, even after a failed attempt or from two processes', async () => {
    const seats = locks.stock('seats');
    await seats.add(10);
    const lost = await seats.share(8);
    const fail = (): never => {
      throw new Error('the database is down');
    };
    await expect(seats.reclaim(lost.id, fail)).rejects.toThrow('the database is down');
    const refusal = { code: 'invalid-argument', outcome: 'unknown' };
    await expect(seats.reclaim(lost.id, () => -7)).rejects.toMatchObject(refusal);
    // Once reclaiming has started, the share can't be refilled.
    await expect(seats.refill(lost, 1)).rejects.toMatchObject({ code: 'lock-lost' });
    await seats.release(lost);
    expect((await seats.inspect()).shares).toMatchObject([{ id: lost.id, reclaimed: true }]);

    const tokens: number[] = [];
    const slow = seats.reclaim(lost.id, async (fence) => {
      tokens.push(fence.token);
      await seats.reclaim(lost.id, ({ token }) => tokens.push(token));
      return 2;
    });
    await expect(slow).rejects.toMatchObject({ code: 'lock-lost' });
    expect(tokens[0]! > lost.token && tokens[1]! > tokens[0]!).toBe(true);
    expect((await seats.inspect()).free).toBe(8);
  });

  it("can't be reported as having used more units than it had", async () => {
    const seats = locks.stock('seats');
    await seats.add(10);
    const lost = await seats.share(8);
    await expect(seats.reclaim(lost.id, () => 9)).rejects.toThrow(
      "share's 8 units were recorded as used, but got 9",
    );
  });

  it('stops waiting for the callback that counts its used units after `waitTimeout`', async () => {
    const share = await locks.stock('seats').share(0);
    const endless = (): Promise<number> => new Promise(() => {});
    const reclaiming = locks.stock('seats').reclaim(share.id, endless, { waitTimeout: 50 });
    await expect(reclaiming).rejects.toMatchObject({ code: 'deadline-exceeded' });
  });
});
