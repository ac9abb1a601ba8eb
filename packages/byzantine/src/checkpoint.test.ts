/** Tests the checkpoint and proof file formats, which we receive from other programs. */
import { expect, test } from 'vitest';
import { utf8 } from '../../holdfast/src/base/bytes.ts';
import { toBase64 } from './base64.ts';
import {
  parseCheckpoint,
  parseHashes,
  parseProofFile,
  parseSize,
  writeProofFile,
} from './checkpoint.ts';

const HASH = toBase64(new Uint8Array(32).fill(7));
const SHORT_HASH = toBase64(new Uint8Array(31));
const signed = (text: string): string => `${text}\n— example.com/log AAAAAAAA\n`;
const CHECKPOINT = signed(`example.com/log\n5\n${HASH}\n`);
const PROOF = `c2sp.org/tlog-proof@v1\nextra cGFpZA==\nindex 3\n${HASH}\n\n${CHECKPOINT}`;

const invalid = (why: string): Error =>
  expect.objectContaining({ code: 'invalid-argument', message: expect.stringContaining(why) });

test('a checkpoint may have extension lines after its root', () => {
  const { origin, size, root } = parseCheckpoint(signed(`example.com/log\n5\n${HASH}\nmore\n`));
  expect([origin, size, toBase64(root)]).toEqual(['example.com/log', 5, HASH]);
});

test.each([
  ['no origin', `\n5\n${HASH}\n`],
  ['no root', 'example.com/log\n5\n'],
  ['a short root', `example.com/log\n5\n${SHORT_HASH}\n`],
  ['a root without padding', `example.com/log\n5\n${HASH.slice(0, -1)}\n`],
  ['an empty extension line', `example.com/log\n5\n${HASH}\n\nmore\n`],
])('a checkpoint with %s is rejected', (_, text) => {
  expect(() => parseCheckpoint(signed(text))).toThrow(invalid('not a log checkpoint'));
});

test('parseSize only accepts safe integers written in decimal without leading zeros', () => {
  expect(['0', '10', '9007199254740991'].map(parseSize)).toEqual([0, 10, 2 ** 53 - 1]);
  for (const text of ['', '05', '-1', '+1', '1.0', '1e3', '0x10', ' 1', '9007199254740992']) {
    expect(() => parseSize(text), text).toThrow(invalid('not a valid entry count'));
  }
});

test('parseHashes accepts up to 63 hashes, each 32 bytes long', () => {
  const lines = (count: number): string[] => new Array<string>(count).fill(HASH);
  expect(parseHashes(lines(63))).toHaveLength(63);
  for (const wrong of [lines(64), [HASH, SHORT_HASH], [HASH, '?']]) {
    expect(() => parseHashes(wrong)).toThrow(invalid('not a hash'));
  }
});

test('reads and writes proof files in the c2sp.org/tlog-proof format', () => {
  const proof = parseProofFile(PROOF);
  expect(proof).toMatchObject({ index: 3, checkpoint: { origin: 'example.com/log', size: 5 } });
  expect(toBase64(proof.extra!)).toBe(toBase64(utf8('paid')));
  expect(writeProofFile(proof, CHECKPOINT)).toBe(PROOF);
  const plain = PROOF.replace('extra cGFpZA==\n', '');
  expect(parseProofFile(plain).extra).toBeUndefined();
  expect(writeProofFile(parseProofFile(plain), CHECKPOINT)).toBe(plain);
});

test.each([
  ['another version', PROOF.replace('@v1', '@v2'), 'not a proof file'],
  ['no checkpoint', PROOF.slice(0, PROOF.indexOf('\n\n')), 'not a proof file'],
  ['damaged additional data', PROOF.replace('cGFpZA==', 'cGFpZA'), '"extra" line'],
  ['no index', PROOF.replace('index 3\n', ''), '"index" line'],
  ['a negative index', PROOF.replace('index 3', 'index -3'), '"index" line'],
  ['a leading zero in its index', PROOF.replace('index 3', 'index 03'), 'not a valid entry count'],
])('a proof file with %s is rejected', (_, text, why) => {
  expect(() => parseProofFile(text)).toThrow(invalid(why));
});
