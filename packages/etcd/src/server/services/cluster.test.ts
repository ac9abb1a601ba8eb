import { expect, test } from 'vitest';
import { refusedCall, ServerFixture } from '../../../test/security/server-fixture.ts';
import { ClusterService } from '../../wire/messages/methods.ts';

test.each([
  ['MemberRemove', 9, 'not enough started members'],
  ['MemberUpdate', 12, 'A Holdfast server is always a single-member cluster'],
  ['MemberPromote', 9, 'can only promote a learner member'],
] as const)('%s refuses the only member, and finds no other', async (name, code, reason) => {
  await using fixture = await ServerFixture.open();
  const client = fixture.client();
  const { ID } = (await client.unary(ClusterService.MemberList, {})).members[0]!;
  const own = await refusedCall(client, ClusterService[name], { ID });
  expect(own).toEqual({ code, message: expect.stringContaining(reason) });
  const other = await refusedCall(client, ClusterService[name], { ID: ID ^ 1n });
  expect(other).toEqual({ code: 5, message: 'etcdserver: member not found' });
});
