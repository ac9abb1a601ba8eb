/** Tests that records of rejected writes are limited in number and eventually expire. */
import { expect, it, vi } from 'vitest';
import { setUp } from '#support/clients.ts';

const HOUR_MS = 3_600_000;

async function setUpReports() {
  const world = await setUp();
  const refuse = (token: number): void =>
    world.locks.reportRejection({ guard: 'http', resource: 'orders', token, mark: 2 ** 40 });
  const recordsAfter = async (ms: number): Promise<number> => {
    await world.pass(ms);
    return (await world.backend.records({ prefix: '.holdfast/rejected/', limit: 1_000 })).items
      .length;
  };
  return { ...world, refuse, recordsAfter };
}

it("at most 100 guard rejections are recorded per hour, so forged tokens can't fill the store", async () => {
  const { refuse, recordsAfter } = await setUpReports();
  for (let token = 1; token <= 1_000; token++) refuse(token);
  expect(await recordsAfter(5_000)).toBe(100);
  refuse(5_000);
  expect(await recordsAfter(HOUR_MS)).toBe(100);
  refuse(5_000);
  expect(await recordsAfter(5_000)).toBe(101);
  expect(await recordsAfter(24 * HOUR_MS)).toBe(0);
});

it('recording guard rejections resumes after the session that recorded them ends', async () => {
  const { backend, link, refuse, recordsAfter } = await setUpReports();
  const apply = vi.spyOn(link, 'apply');
  refuse(7);
  expect(await recordsAfter(5_000)).toBe(1);
  await backend.end(apply.mock.calls[0]![0].session);
  refuse(7);
  expect(await recordsAfter(5_000)).toBe(0);
  refuse(7);
  expect(await recordsAfter(5_000)).toBe(1);
});

it("a guard rejection without a token isn't recorded", async () => {
  const { locks, recordsAfter } = await setUpReports();
  locks.reportRejection({ guard: 'http', resource: 'orders' });
  expect(await recordsAfter(5_000)).toBe(0);
});
