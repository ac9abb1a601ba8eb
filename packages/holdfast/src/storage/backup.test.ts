/** Tests the backup format. */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { type Bytes, concatBytes, putUint32, utf8 } from '../base/bytes.ts';
import { crc32c } from '../base/checksum.ts';
import { HoldfastError } from '../model/errors.ts';
import { type BackupEntry, encodeBackup, readBackup } from './backup.ts';

function records(count: number, valueBytes = 10): BackupEntry[] {
  return Array.from({ length: count }, (_, i) => ({
    key: utf8(`k${i}`),
    value: new Uint8Array(valueBytes).fill(i),
  }));
}

async function read(chunks: Iterable<Bytes>): Promise<BackupEntry[]> {
  const entries: BackupEntry[] = [];
  for await (const some of readBackup(chunks)) entries.push(...some);
  return entries;
}

function cut(bytes: Bytes, at: readonly number[]): Bytes[] {
  const bounds = [0, ...at.map((n) => n % bytes.length).sort((a, b) => a - b), bytes.length];
  return bounds.slice(1).map((end, i) => bytes.subarray(bounds[i], end));
}

test('reads a backup back no matter how it is split into chunks', async () => {
  const original = records(50);
  const bytes = concatBytes(...encodeBackup(original));
  await fc.assert(
    fc.property(fc.array(fc.nat(), { maxLength: 20 }), async (at) => {
      expect(await read(cut(bytes, at))).toEqual(original);
    }),
    { numRuns: 50 },
  );
});

test('reads a record that spans many chunks', async () => {
  const original = records(1, 2 ** 21);
  const entries = await read(encodeBackup(original));
  expect(entries.map(({ value }) => value.length)).toContain(2 ** 21);
});

test('chunks stay within 32 KiB, even for larger values', () => {
  for (const chunk of encodeBackup(records(5, 100_000)))
    expect(chunk.length).toBeLessThanOrEqual(32_768);
});

test('rejects a backup with a flipped bit in any byte', async () => {
  const bytes = concatBytes(...encodeBackup(records(6)));
  for (let at = 0; at < bytes.length; at++) {
    const damaged = bytes.slice();
    damaged[at]! ^= 1 << (at % 8);
    await expect(read([damaged])).rejects.toThrow(HoldfastError);
  }
});

test('rejects a backup that is truncated at any byte', async () => {
  const bytes = concatBytes(...encodeBackup(records(6)));
  for (let length = 0; length < bytes.length; length++) {
    await expect(read([bytes.subarray(0, length)])).rejects.toMatchObject({
      code: 'corrupt',
    });
  }
});

test('rejects extra bytes at the end, even in a later chunk', async () => {
  const parts = [concatBytes(...encodeBackup(records(3))), Uint8Array.of(0)];
  await expect(read(parts)).rejects.toMatchObject({ code: 'corrupt' });
  await expect(read([concatBytes(...parts)])).rejects.toMatchObject({ code: 'corrupt' });
});

test('tells a newer format and an unrelated file apart from a corrupt backup', async () => {
  const bytes = concatBytes(...encodeBackup(records(1)));
  putUint32(bytes, 16, 2);
  await expect(read([bytes])).rejects.toMatchObject({ code: 'corrupt' });
  putUint32(bytes, 20, crc32c(bytes.subarray(0, 20)));
  await expect(read([bytes])).rejects.toMatchObject({ code: 'unsupported' });
  await expect(read([utf8('notes')])).rejects.toMatchObject({ code: 'invalid-argument' });
});
