/** Tests how the client detects a restored or replaced cluster from response headers. */

import { expect, it } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { Epoch } from './epoch.ts';

const headerAt = (revision: number, clusterId = 1n) => ({
  clusterId,
  revision,
});

it("a late response doesn't report a restore that the client has already accepted", () => {
  const epoch = new Epoch();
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

it('a client that reached the wrong cluster accepts the original again, unless it was restored from older data', () => {
  const epoch = new Epoch();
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
