import { expect, test } from 'vitest';
import { refusedCall, ServerFixture } from '../../../test/security/server-fixture.ts';
import { utf8 } from '../../base/bytes.ts';
import { deferred } from '../../base/deferred.ts';
import type { Engine } from '../../engine/contract.ts';
import { openMemoryEngine } from '../../engine/memory/engine.ts';
import { HoldfastError } from '../../model/errors.ts';
import { eventually, within } from '../../testing/waiting.ts';
import { KVService, LeaseService } from '../../wire/messages/methods.ts';
import { RESOURCE_EXHAUSTED } from '../../wire/messages/status.ts';
import { LEASE_WRITE_BYTES, WriteMemory } from './write-memory.ts';

const MIB = 2 ** 20;
const PUT = { key: utf8('k'), value: new Uint8Array(MIB) };

test('a write that is refused at once does not count', async () => {
  const memory = new WriteMemory(2 * MIB);
  const refuse = (): never => {
    throw new Error('refused');
  };
  for (let i = 0; i < 3; i++) expect(() => memory.run('ann', MIB, refuse)).toThrow('refused');
});

test('writes count until the engine has carried them out, also if their client has left', async () => {
  await using engine = await openMemoryEngine();
  const disk = deferred<void>();
  let begun = 0;
  const txn: Engine['txn'] = async (request, options) => {
    if (options?.client) begun++;
    if (options?.client) await disk.promise;
    return engine.txn(request, options);
  };
  // One client may use three quarters of `clientMemoryBytesMax`.
  await using fixture = await ServerFixture.open({
    engine: { ...engine, txn },
    clientMemoryBytesMax: 4 * MIB,
  });
  const { clientMemory } = fixture.server.backend;
  const leavingClient = fixture.client();
  for (let i = 0; i < 2; i++) leavingClient.unary(KVService.Put, PUT).catch(() => {});
  await eventually(() => begun === 2, 'the writes to reach the engine');
  leavingClient.destroy();
  await eventually(() => clientMemory.heldBytes === 0, 'the end of the connection');

  const client = fixture.client();
  const refused = await refusedCall(client, KVService.Put, PUT);
  expect([refused?.code, begun]).toEqual([RESOURCE_EXHAUSTED, 2]);
  disk.resolve();
  await client.unary(KVService.Put, { key: utf8('short') });
  await client.unary(KVService.Put, PUT);
});

test.each([
  ['grantLease', LeaseService.LeaseGrant],
  ['revokeLease', LeaseService.LeaseRevoke],
] as const)(
  'a waiting %s counts against the memory limit after its client has left',
  async (name, method) => {
    await using engine = await openMemoryEngine();
    const disk = deferred<never>();
    let begun = 0;
    const waitForDisk = (): Promise<never> => {
      begun++;
      return disk.promise;
    };
    await using fixture = await ServerFixture.open({
      engine: { ...engine, [name]: waitForDisk },
      clientMemoryBytesMax: MIB,
    });
    const room = (0.75 * MIB) / LEASE_WRITE_BYTES;
    const request = { ID: 1n, TTL: 60 };
    while (begun < room) {
      const [leavingClient, expected] = [fixture.client(), begun + 16];
      for (let i = 0; i < 16; i++) leavingClient.unary(method, request).catch(() => {});
      await eventually(() => begun === expected, 'the writes to reach the engine');
      leavingClient.destroy();
    }

    const refused = await within(refusedCall(fixture.client(), method, request), 'the refusal');
    expect([refused?.code, begun]).toEqual([RESOURCE_EXHAUSTED, room]);
    disk.reject(new HoldfastError('unavailable', 'the test is over'));
  },
);
