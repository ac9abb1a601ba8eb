import { expect, it } from 'vitest';
import { openMemoryEngine } from '../../engine/memory.ts';
import { connect } from '../client.ts';

it('an engine that can forget writes refuses each recipe that keeps data in it', async () => {
  await using engine = openMemoryEngine();
  Object.assign(engine, { properties: { name: 'cache', allowsPermanentRecords: false } });
  await using hf = await connect(engine);
  for (const recipe of ['unique', 'counter', 'stock', 'cell'] as const)
    expect(() => hf[recipe]('a')).toThrow(`hf.${recipe}(): cache can forget`);
  await expect(hf.transact(() => {})).rejects.toMatchObject({ code: 'unsupported' });
});
