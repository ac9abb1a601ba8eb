import { expect, it } from 'vitest';
import { openMemoryEngine } from '../../engine/memory.ts';
import { connect } from '../client.ts';

it('an engine that can forget writes refuses each recipe that keeps data in it', async () => {
  await using engine = openMemoryEngine();
  Object.assign(engine, { properties: { name: 'cache', allowsPermanentRecords: false } });
  await using locks = await connect(engine);
  for (const recipe of ['unique', 'counter', 'stock', 'cell'] as const)
    expect(() => locks[recipe]('a')).toThrow(`locks.${recipe}(): cache can forget`);
  await expect(locks.transact(() => {})).rejects.toMatchObject({ code: 'unsupported' });
});
