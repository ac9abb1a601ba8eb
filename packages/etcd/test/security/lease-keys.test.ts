/** Tests that the keys attached to a lease are only listed for users who can read them. */
import { expect, test } from 'vitest';
import { text, utf8 } from '../../../holdfast/src/base/bytes.ts';
import type { Kv } from '../../src/kv/contract.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import { LeaseService } from '../../src/wire/messages/methods.ts';
import { ServerFixture } from './server-fixture.ts';

test.each([1, 3_000])(
  'a forbidden key that is attached after the check is not shown behind %i others',
  async (count) => {
    await using kv = await openMemoryKv();
    const { id } = await kv.grantLease({ ttlMs: 60_000 });
    const attach = (key: string) =>
      kv.txn({ success: [{ type: 'put', key: utf8(key), lease: id }] });
    let beforeList = async (): Promise<unknown> => undefined;
    const leaseInfo: Kv['leaseInfo'] = async (lease, options) => {
      if (options?.onlyIfCheap) await beforeList();
      return await kv.leaseInfo(lease, options);
    };
    await using fixture = await (
      await ServerFixture.open({ kv: { ...kv, leaseInfo } })
    ).withAccessControl();
    const ann = await fixture.as('ann');
    const list = () => ann.unary(LeaseService.LeaseTimeToLive, { ID: id, keys: true });
    await Promise.all(Array.from({ length: count }, (_, i) => attach(`a${i}`)));
    expect((await list()).keys.map(text)).toContain('a0');

    beforeList = () => attach('secret');

    await expect(list()).rejects.toThrow('permission denied');
  },
);
