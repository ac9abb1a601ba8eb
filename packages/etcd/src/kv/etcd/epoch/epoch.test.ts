import { expect, it } from 'vitest';
import { utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { Epoch } from './epoch.ts';

const headerAt = (revision: number, clusterId = 1n) => ({
  clusterId,
  memberId: 1n,
  revision,
  raftTerm: 1,
  tokenOffset: 0,
});

it('an answer to a request from before the accepted restore does not refuse the epoch again', () => {
  const epoch = new Epoch(false);
  epoch.confirm(headerAt(8), epoch.begin());
  const [first, second] = [epoch.begin(), epoch.begin()];
  expect(() => epoch.confirm(headerAt(3), first)).toThrow('holdfast store advance --above 8');
  epoch.accept(headerAt(3));
  epoch.adoptEpoch({ value: utf8('1 0'), modRevision: 3 });
  expect(epoch.confirm(headerAt(3), second)).toEqual({ revision: 3, epochNumber: 1 });
  expect(epoch.regressed).toBeUndefined();
  expect(() => epoch.confirm(headerAt(2), epoch.begin())).toThrow(
    'its revision dropped from 3 to 2',
  );
});

it('after another cluster has answered, the known one is accepted only if it has not gone back', () => {
  const epoch = new Epoch(false);
  const confirm = (revision: number, clusterId?: bigint) =>
    epoch.confirm(headerAt(revision, clusterId), epoch.begin());
  confirm(8);
  expect(() => confirm(20, 2n)).toThrow('A different cluster is responding at this address');
  expect(epoch.regressed).toBeDefined();
  expect(confirm(8).revision).toBe(8);
  expect(epoch.regressed).toBeUndefined();

  expect(() => confirm(20, 2n)).toThrow('A different cluster');
  expect(() => confirm(7)).toThrow('restored from older data');
  expect(() => confirm(20, 2n)).toThrow('restored from older data');
  expect(() => confirm(30)).toThrow('restored from older data');
});

it('a restored server has the epoch number it needs, even if a renewal reports it first', () => {
  const epoch = new Epoch(true);
  const inEpoch = (epochNumber: number, revision: number) => ({
    ...headerAt(revision),
    raftTerm: epochNumber * 2 ** 32,
  });
  epoch.confirm(inEpoch(1, 100), epoch.begin());
  epoch.header(inEpoch(2, 50));
  expect(() => epoch.confirm(inEpoch(2, 50), epoch.begin())).toThrow('above 1');
  epoch.header(inEpoch(2, 200));
  expect(epoch.numberWanted).toBe(2);
  epoch.accept(inEpoch(2, 200));
  expect(epoch.epochNumber).toBe(2);
});

it('a server that lacks the present epoch number is refused only while it answers', () => {
  const epoch = new Epoch(true);
  const confirm = (epochNumber: number, revision: number) =>
    epoch.confirm({ ...headerAt(revision), raftTerm: epochNumber * 2 ** 32 }, epoch.begin());
  confirm(1, 100);
  expect(() => confirm(0, 120)).toThrow('A server with an older epoch is responding');
  expect(epoch.regressed).toBeDefined();
  expect(confirm(1, 101).revision).toBe(101);
  expect(epoch.regressed).toBeUndefined();
  // This answer was sent before the epoch number was raised.
  const start = epoch.begin();
  confirm(2, 103);
  expect(epoch.confirm({ ...headerAt(102), raftTerm: 2 ** 32 }, start).revision).toBe(102);
});
