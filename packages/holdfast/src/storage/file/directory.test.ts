/** Tests which directories and file systems can hold a store. */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { checkFileSystem, prepareDirectory } from './directory.ts';

const EXT4 = 0xef53;
const GPFS = 0x47504653;
const FUSE = 0x65735546;
const UNKNOWN = 0x12345678;

function check(type: number, allowFuse = false): () => void {
  return () => checkFileSystem('/store', allowFuse, type);
}

test('rejects file systems that several machines share, regardless of options', () => {
  const refusal = { code: 'unsupported', message: expect.stringContaining('GPFS') };
  expect(check(GPFS)).toThrow(expect.objectContaining(refusal));
  expect(check(GPFS, true)).toThrow(expect.objectContaining(refusal));
});

test("rejects FUSE unless it's explicitly allowed", () => {
  expect(check(FUSE)).toThrow('allowFuse');
  expect(check(FUSE, true)).not.toThrow();
});

test.runIf(process.platform === 'linux')(
  "rejects an unknown file system unless it's explicitly allowed",
  () => {
    expect(check(UNKNOWN)).toThrow('0x12345678');
    expect(check(UNKNOWN, true)).not.toThrow();
    expect(check(EXT4)).not.toThrow();
  },
);

test("only creates a store in an empty directory if that's allowed", () => {
  const path = mkdtempSync(join(tmpdir(), 'holdfast-directory-'));
  onTestFinished(() => rmSync(path, { recursive: true, force: true }));
  const refusal = expect.objectContaining({ code: 'not-found' });
  expect(() => prepareDirectory(path, { create: false })).toThrow(refusal);
  expect(() => prepareDirectory(path, {})).not.toThrow();
});

test('rejects a path that contains a null byte', () => {
  const refusal = expect.objectContaining({ code: 'invalid-argument' });
  expect(() => prepareDirectory('/store\0', {})).toThrow(refusal);
});
