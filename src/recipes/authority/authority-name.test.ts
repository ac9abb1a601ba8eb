/** How a client finds the name of its authority, and how a new store takes over a name. */
import { expect, it } from 'vitest';
import { connect } from '../../client.ts';
import { openMemoryEngine } from '../../engine/memory/engine.ts';
import { HoldfastError } from '../../model/errors.ts';
import { EngineWrapper } from '../../testing/engine-wrapper.ts';
import { adoptAuthority } from './authority-name.ts';

it('a client that may not read the name gets grants without it, and a warning', async () => {
  await using engine = await openMemoryEngine();
  const refusing = Object.assign(new EngineWrapper(engine), {
    authorityName: () => Promise.reject(new HoldfastError('permission-denied', 'refused')),
  });
  const warnings: string[] = [];
  await using hf = await connect(refusing, { log: (_, text) => void warnings.push(text) });
  expect((await hf.lock('x').acquire()).authorityName).toBeUndefined();
  expect(warnings).toEqual([expect.stringContaining('no authority name')]);
});

it.each([
  ['the next era', 0, 1],
  ['the era that was asked for', 7, 7],
])('a store that adopts a name continues in %s', async (_, eraAtLeast, rise) => {
  await using engine = await openMemoryEngine();
  const before = (await engine.status()).header.era;
  const { era } = await adoptAuthority(engine, 'lost-store', before + eraAtLeast);
  expect(era).toBe(before + rise);
  await using hf = await connect(engine);
  expect((await hf.lock('x').acquire()).authorityName).toBe('lost-store');
});

it.each(['', 'two words', 'x'.repeat(65)])(
  'a store refuses to adopt the name "%s"',
  async (name) => {
    await using engine = await openMemoryEngine();
    const before = await engine.status();
    await expect(adoptAuthority(engine, name, 5)).rejects.toMatchObject({
      code: 'invalid-argument',
    });
    expect((await engine.status()).header).toEqual(before.header);
  },
);
