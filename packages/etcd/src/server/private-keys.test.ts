import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { text, utf8 } from '../../../holdfast/src/base/bytes.ts';
import { restore } from '../../../holdfast/src/cli/store/formats.ts';
import { ServerFixture } from '../../test/security/server-fixture.ts';
import type { Kv } from '../kv/contract.ts';
import { openFileKv } from '../kv/file/kv.ts';
import { PRIVATE_KEYS } from '../kv/model/own-keys.ts';

/** The stored records of private keys as text. */
async function privateRecords(kv: Kv): Promise<string[]> {
  const results = await Promise.all(PRIVATE_KEYS.map((key) => kv.range({ key })));
  return results.flatMap(({ kvs }) => kvs.map(({ value }) => text(value)));
}

async function snapshot(fixture: ServerFixture): Promise<Buffer> {
  const authorization = await fixture.token('root');
  const response = await fixture.json('/v3/maintenance/snapshot', '{}', { authorization });
  const lines = (await response.text()).trim().split('\n');
  return Buffer.concat(lines.map((line) => Buffer.from(JSON.parse(line).result.blob, 'base64')));
}

test('a snapshot holds no private keys, neither present nor former, and can be restored', async () => {
  await using fixture = await (await ServerFixture.open()).withAccessControl();
  const keys: string[] = [];
  for (let i = 0; i < 2; i++) {
    await fixture.server.backend.signingKeys.rotate(true);
    keys.push(...(await privateRecords(fixture.kv)));
  }
  expect(new Set(keys).size).toBe(3);
  const backup = await snapshot(fixture);
  for (const record of keys) expect(backup.includes(record)).toBe(false);

  const directory = await mkdtemp(join(tmpdir(), 'holdfast-'));
  try {
    await restore([backup], directory);
    await using kv = await openFileKv(directory);
    expect(await privateRecords(kv)).toEqual([]);
    const users = { key: utf8('\0auth') };
    expect((await kv.range(users)).kvs[0]?.value).toEqual(
      (await fixture.kv.range(users)).kvs[0]!.value,
    );
  } finally {
    await rm(directory, { recursive: true });
  }
});
