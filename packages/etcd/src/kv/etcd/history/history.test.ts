import { expect, it } from 'vitest';
import { utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { History } from './history.ts';

const headerAt = (revision: number, clusterId = 1n) => ({
  clusterId,
  memberId: 1n,
  revision,
  raftTerm: 1,
  tokenOffset: 0,
});

it('an answer to a request from before the accepted restore does not refuse the history again', () => {
  const history = new History(false);
  history.confirm(headerAt(8), history.begin());
  const [first, second] = [history.begin(), history.begin()];
  expect(() => history.confirm(headerAt(3), first)).toThrow('holdfast store advance --above 8');
  history.accept(headerAt(3));
  history.adoptHistory({ value: utf8('1 0'), modRevision: 3 });
  expect(history.confirm(headerAt(3), second)).toEqual({ revision: 3, historyNumber: 1 });
  expect(history.regressed).toBeUndefined();
  expect(() => history.confirm(headerAt(2), history.begin())).toThrow(
    'its revision is 2, and was 3 before',
  );
});

it('after another cluster has answered, the known one is accepted only if it has not gone back', () => {
  const history = new History(false);
  const confirm = (revision: number, clusterId?: bigint) =>
    history.confirm(headerAt(revision, clusterId), history.begin());
  confirm(8);
  expect(() => confirm(20, 2n)).toThrow('another cluster answers at this address');
  expect(history.regressed).toBeDefined();
  expect(confirm(8).revision).toBe(8);
  expect(history.regressed).toBeUndefined();

  expect(() => confirm(20, 2n)).toThrow('another cluster');
  expect(() => confirm(7)).toThrow('restored from older data');
  expect(() => confirm(20, 2n)).toThrow('restored from older data');
  expect(() => confirm(30)).toThrow('restored from older data');
});

it('the history number of a restored server is the one that it needs, also if a renewal shows it first', () => {
  const history = new History(true);
  const inHistory = (historyNumber: number, revision: number) => ({
    ...headerAt(revision),
    raftTerm: historyNumber * 2 ** 32,
  });
  history.confirm(inHistory(1, 100), history.begin());
  history.header(inHistory(2, 50));
  expect(() => history.confirm(inHistory(2, 50), history.begin())).toThrow('above 1');
  history.header(inHistory(2, 200));
  expect(history.numberWanted).toBe(2);
  history.accept(inHistory(2, 200));
  expect(history.historyNumber).toBe(2);
});

it('a server that lacks the present history number is refused only while it answers', () => {
  const history = new History(true);
  const confirm = (historyNumber: number, revision: number) =>
    history.confirm({ ...headerAt(revision), raftTerm: historyNumber * 2 ** 32 }, history.begin());
  confirm(1, 100);
  expect(() => confirm(0, 120)).toThrow('a server with an older history answers');
  expect(history.regressed).toBeDefined();
  expect(confirm(1, 101).revision).toBe(101);
  expect(history.regressed).toBeUndefined();
  // This answer was sent before the history number was raised.
  const start = history.begin();
  confirm(2, 103);
  expect(history.confirm({ ...headerAt(102), raftTerm: 2 ** 32 }, start).revision).toBe(102);
});
