/** Tests parsing policy files and checking their quorums. */

import { expect, test } from 'vitest';
import { generateEd25519 } from '../../holdfast/src/base/node/ed25519.ts';
import { parseCheckpoint, writeCheckpointText } from './checkpoint.ts';
import { LOG_KEY, type SignerKey, signerKey, signNote, WITNESS_KEY } from './note.ts';
import { parsePolicy, requiredSigners, toleratedFaults, verifyCheckpoint } from './policy.ts';
import { EMPTY_TREE } from './tree.ts';

const log = signerKey('example.com/log', LOG_KEY, generateEd25519());
const [x1, x2, x3, y1, y2] = ['x1', 'x2', 'x3', 'y1', 'y2'].map((name) =>
  signerKey(`${name}.example`, WITNESS_KEY, generateEd25519()),
) as [SignerKey, SignerKey, SignerKey, SignerKey, SignerKey];

/** The example policy from c2sp.org/tlog-policy. */
const POLICY = `# two organizations
log ${log.text}

witness X1 ${x1.text}
witness X2 ${x2.text} https://x2.example/
witness X3 ${x3.text}
group X-witnesses 2 X1 X2 X3

\twitness Y1  ${y1.text}
witness Y2 ${y2.text}
group Y-witnesses any Y1 Y2

group X-and-Y all X-witnesses Y-witnesses
quorum X-and-Y
`;

function signedBy(...signers: readonly SignerKey[]) {
  const text = writeCheckpointText(log.name, EMPTY_TREE);
  const lines = signers.map((signer) => `${signNote(text, signer, 1_700_000_000)}\n`);
  return parseCheckpoint(`${text}\n${lines.join('')}`);
}

test('a checkpoint needs signatures from the log and from a quorum of the nested witness groups', () => {
  const policy = parsePolicy(POLICY);
  expect(policy.witnesses[1]!.url).toBe('https://x2.example');
  expect(verifyCheckpoint(signedBy(log, x1, x3, y2), log, policy)).toHaveLength(1 + 3);
  const rejected = [[log, x1, x2, x3], [log, x1, y1, y2], [x1, x3, y2], [log]];
  for (const signers of rejected) {
    expect(() => verifyCheckpoint(signedBy(...signers), log, policy)).toThrow('signed');
  }
  const none = parsePolicy(`log ${log.text}\nquorum none`);
  expect(verifyCheckpoint(signedBy(log), log, none)).toMatchObject([{ by: log }]);
});

test.each([
  ['no quorum', POLICY.replace('quorum X-and-Y', ''), 'missing a "quorum NAME" line'],
  ['two quorums', `${POLICY}quorum X1`, 'line 15'],
  ['an unknown member', POLICY.replace('any Y1 Y2', 'any Y1 Y3'), 'Y3 is not defined'],
  ['a witness in two groups', POLICY.replace('any Y1 Y2', 'any Y1 X1'), 'X1 is already a member'],
  ['a duplicate name', POLICY.replace('witness Y2', 'witness Y1'), 'Y1 is in use'],
  ['a duplicate key', POLICY.replace(y2.text, y1.text), 'already listed'],
  ["a log's key on a witness line", POLICY.replace(y2.text, log.text), 'is a log or holder key'],
  [
    'a group that requires more members than it has',
    POLICY.replace('2 X1 X2 X3', '4 X1 X2 X3'),
    '4 of 3',
  ],
  ['a control character', POLICY.replaceAll('\n', '\r\n'), 'control character'],
  ['a negative "ahead" line', `${POLICY}ahead -60`, 'not expected'],
  ['two "ahead" lines', `${POLICY}ahead 60\nahead 120`, 'line 16'],
  ['an unknown kind of line', `${POLICY}witnesses 3`, 'not expected'],
])('a policy with %s is rejected', (_, policy, why) => {
  expect(() => parsePolicy(policy)).toThrow(why);
});

test('rejects two witnesses whose keys have the same ID', () => {
  const one = 'a41259+544f830d+BN9lDp/lYdQpRgwIIlWxrIezsiI/Nt7tesestQoS69e/';
  const other = 'b130721+544f830d+BGjgA7ZpbzZMiiQLerolLEGxRx2FM+DSh68EosnlsRAd';
  const policy = POLICY.replace(y1.text, one);
  expect(parsePolicy(policy).witnesses).toHaveLength(5);
  expect(() => parsePolicy(policy.replace(y2.text, other))).toThrow('same key ID as Y1');
});

function writeQuorum(needed: number, count: number): string {
  const names = Array.from({ length: count }, (_, i) => `w${i}`);
  return [
    ...names.map(
      (name) => `witness ${name} ${signerKey(name, WITNESS_KEY, generateEd25519()).text}`,
    ),
    `group shop ${needed} ${names.join(' ')}`,
    'quorum shop',
  ].join('\n');
}

test.each([
  [1, 1],
  [2, 3],
  [3, 3],
  [4, 4],
])('a quorum of %i of %i is rejected unless the policy says "tolerate 0"', (needed, count) => {
  const policy = writeQuorum(needed, count);
  expect(() => requiredSigners(parsePolicy(policy))).toThrow('add the line "tolerate 0"');
  expect(requiredSigners(parsePolicy(`${policy}\ntolerate 0`))).toBe(needed);
});

test('"tolerate 0" doesn\'t allow a quorum that two holders could reach at once', () => {
  const policy = parsePolicy(`${writeQuorum(2, 4)}\ntolerate 0`);
  expect(() => requiredSigners(policy)).toThrow('too small');
});

test.each([
  [3, 4, 1],
  [4, 6, 1],
  [5, 7, 2],
  [6, 7, 1],
])('a quorum of %i of %i tolerates %i faulty witnesses', (needed, count, faults) => {
  expect(toleratedFaults(requiredSigners(parsePolicy(writeQuorum(needed, count))), count)).toBe(
    faults,
  );
});
