/** How a client finds the name of its authority, and how a new store takes over a name. */

import { expect, it } from 'vitest';
import { KvWrapper } from '../../test/suites/kv/kv-wrapper.ts';
import { connect } from '../client/client.ts';
import { etcdEngine } from '../engine/etcd/engine.ts';
import { HoldfastError } from '../model/errors.ts';
import { FIRST_MS } from '../model/new-history.ts';
import { adoptAuthority } from './authority-name.ts';
import { openMemoryKv } from './memory/kv.ts';

it('a client that may not read the name gets grants without it, and a warning', async () => {
  await using engine = await openMemoryKv();
  const refusing = Object.assign(new KvWrapper(engine), {
    authorityName: () => Promise.reject(new HoldfastError('permission-denied', 'refused')),
  });
  const warnings: string[] = [];
  await using hf = await connect(etcdEngine(refusing), {
    log: (_, text) => void warnings.push(text),
  });
  expect((await hf.lock('x').acquire()).authorityName).toBeUndefined();
  expect(warnings).toEqual([expect.stringContaining('no authority name')]);
});

it.each([
  ['the clock', 0, 100_000],
  ['the token that was given', 700_000, 700_000],
])('a store that adopts a name continues above %s', async (_, above, expected) => {
  await using engine = await openMemoryKv();
  expect(await adoptAuthority(engine, 'lost-store', FIRST_MS + 1_000, above)).toBe(expected);
  expect((await engine.status()).header).toEqual({ era: 1, revision: expected + 1 });
  await using hf = await connect(etcdEngine(engine));
  expect((await hf.lock('x').acquire()).authorityName).toBe('lost-store');
});

it.each(['', 'two words', 'x'.repeat(65)])(
  'a store refuses to adopt the name "%s"',
  async (name) => {
    await using engine = await openMemoryKv();
    const before = await engine.status();
    await expect(adoptAuthority(engine, name, FIRST_MS, 5)).rejects.toMatchObject({
      code: 'invalid-argument',
    });
    expect((await engine.status()).header).toEqual(before.header);
  },
);
