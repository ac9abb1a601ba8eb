/** Tests leadership terms through the Election service. */
import { afterEach, beforeEach, expect, test } from 'vitest';
import { text, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { refusedCall, ServerFixture } from '../../../test/security/server-fixture.ts';
import type { LeaderKey } from '../../wire/messages/gen/election.ts';
import { ElectionService as Election, LeaseService } from '../../wire/messages/methods.ts';
import type { GrpcClient } from '../../wire/net/client/grpc-client.ts';

const name = utf8('board');
/** etcd reports the errors of this service with the gRPC code `unknown`. */
const UNKNOWN = 2;

let fixture: ServerFixture;
let client: GrpcClient;
let lease: bigint;

beforeEach(async () => {
  fixture = await ServerFixture.openWithAccessControl();
  client = await fixture.as('ann');
  lease = (await client.unary(LeaseService.LeaseGrant, { TTL: 600 })).ID;
});

afterEach(() => fixture[Symbol.asyncDispose]());

async function campaign(value: string): Promise<LeaderKey> {
  return (await client.unary(Election.Campaign, { name, lease, value: utf8(value) })).leader!;
}

async function readLeader(): Promise<string> {
  return text((await client.unary(Election.Leader, { name })).kv!.value);
}

test('Leader returns the oldest candidate, whatever the order of the keys', async () => {
  const { key, rev } = await campaign('first');
  // The hexadecimal id of a granted lease has no leading zero, so this key sorts first.
  await fixture.kv.txn({ success: [{ type: 'put', key: utf8('board/0'), value: utf8('x') }] });
  const { kv } = await client.unary(Election.Leader, { name });
  expect(kv).toMatchObject({ key, createRevision: rev, lease, value: utf8('first') });
});

test('a proclamation changes the value, and the term still ends with its lease', async () => {
  const leader = await campaign('first');
  await client.unary(Election.Proclaim, { leader, value: utf8('second') });
  expect(await readLeader()).toBe('second');
  await client.unary(LeaseService.LeaseRevoke, { ID: lease });
  const denial = await refusedCall(client, Election.Leader, { name });
  expect(denial).toEqual({ code: UNKNOWN, message: 'election: no leader' });
});

test('the key of an earlier term neither changes nor ends a later term with the same lease', async () => {
  const earlier = await campaign('first');
  await client.unary(Election.Resign, { leader: earlier });
  expect((await campaign('second')).key).toEqual(earlier.key);
  const denial = await refusedCall(client, Election.Proclaim, { leader: earlier, value: name });
  expect(denial).toEqual({ code: UNKNOWN, message: 'election: not leader' });
  await client.unary(Election.Resign, { leader: earlier });
  expect(await readLeader()).toBe('second');
});

test('Proclaim and Resign require the key of a leader', async () => {
  for (const method of [Election.Proclaim, Election.Resign]) {
    const denial = await refusedCall(client, method, {});
    expect(denial).toEqual({ code: UNKNOWN, message: '"leader" field must be provided' });
  }
});

test('a campaign without a lease gets one of 60 seconds, which outlives the connection', async () => {
  const { leader } = await client.unary(Election.Campaign, { name, value: utf8('first') });
  client.destroy();
  client = await fixture.as('ann');
  const { grantedTTL } = await client.unary(LeaseService.LeaseTimeToLive, { ID: leader!.lease });
  expect([grantedTTL, await readLeader()]).toEqual([60, 'first']);
});
