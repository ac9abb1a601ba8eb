/** Tests parsing, signing, and verifying signed notes. */

import { expect, test } from 'vitest';
import { generateEd25519 } from '../../holdfast/src/base/node/ed25519.ts';
import {
  LOG_KEY,
  parseNote,
  parseVerifierKey,
  signerKey,
  signNote,
  verifyNote,
  WITNESS_KEY,
} from './note.ts';

/** The example key and note from c2sp.org/signed-note. */
const KEY = 'example.com/foo+530d903a+AekyeRrm56hApGFkyQR4ZCbV54Id2LKaANYcrnKv3U2k';
const NOTE = `This is an example message.

— example.com/foo Uw2QOkn8srV1yJGh2VYRlL1Tnagv1YEq6TfXppzi2ONncAlTgK7Ztg1ERYNZXsYjOBH3mFXmRKuwHjG1Yu72IneyaQM=
`;

test('verifies the example from the signed note specification', () => {
  const key = parseVerifierKey(KEY);
  expect(key.text).toBe(KEY);
  expect(verifyNote(parseNote(NOTE), [key])).toHaveLength(1);
  const altered = parseNote(NOTE.replace('example message', 'example massage'));
  expect(() => verifyNote(altered, [key])).toThrow('is invalid');
  for (let i = 0; i < KEY.length; i++) {
    const other = KEY[i] === 'B' ? 'C' : 'B';
    const changed = KEY.slice(0, i) + other + KEY.slice(i + 1);
    expect(() => parseVerifierKey(changed), changed).toThrow('not an Ed25519 key');
  }
});

test("verifyNote returns a witness's timestamp, and ignores signatures from unknown keys", () => {
  const witness = signerKey('w.example/1', WITNESS_KEY, generateEd25519());
  const log = signerKey('example.com/log', LOG_KEY, generateEd25519());
  const text = 'example.com/log\n0\n47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=\n';
  const lines = [signNote(text, log), signNote(text, witness, 1_679_315_147)];
  const note = parseNote(`${text}\n${lines.join('\n')}\n`);
  expect(verifyNote(note, [witness])).toEqual([
    { by: witness, line: lines[1], atSeconds: 1_679_315_147 },
  ]);
  expect(verifyNote(note, [log, witness])).toHaveLength(2);
  expect(verifyNote(note, [parseVerifierKey(KEY)])).toEqual([]);
  // A repeated signature only counts once.
  expect(verifyNote(parseNote(`${text}\n${lines[0]}\n${lines[0]}\n`), [log])).toHaveLength(1);
});

test.each([
  ['no signature', 'text\n'],
  ['no empty line', `text\n${NOTE.split('\n')[2]}\n`],
  ['a control character', NOTE.replace('This', 'Th\tis')],
  ['a missing line feed', NOTE.slice(0, -1)],
  ['noncanonical base64', NOTE.replace('aQM=', 'aQN=')],
])('a note with %s is rejected', (_, text) => {
  expect(() => parseNote(text)).toThrow('note');
});
