/** Tests that primitives that store data require a durable backend. */

import { expect, it } from 'vitest';
import { openMemoryBackend } from '../../backend/memory.ts';
import { connect } from '../client.ts';

it('a backend that can lose writes rejects every primitive that stores data in it', async () => {
  await using backend = openMemoryBackend();
  Object.assign(backend, { properties: { name: 'cache', allowsPermanentRecords: false } });
  await using locks = await connect(backend);
  for (const primitive of ['unique', 'counter', 'stock', 'cell'] as const)
    expect(() => locks[primitive]('a')).toThrow(`locks.${primitive}(): cache can lose`);
  await expect(locks.transact(() => {})).rejects.toMatchObject({ code: 'unsupported' });
});
