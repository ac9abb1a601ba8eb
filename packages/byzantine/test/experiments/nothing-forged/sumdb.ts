/**
 * Tests interoperability with the packages that Go uses to verify modules (`sumdb/note` and
 * `sumdb/tlog`). Each side must accept the other's signed checkpoints and proofs, for every pair of
 * log sizes up to 40. A sequencer only writes checkpoints and the last entry's proof, so we build
 * the other proofs from the RFC's definitions.
 *
 * Control: each side must reject the same checkpoints and proofs once they've been tampered with.
 */
import { execFileSync } from 'node:child_process';
import { join, resolve } from 'node:path';
import type { Context, Experiment, Report } from '../../../../../scripts/experiment.ts';
import { generateEd25519 } from '../../../../holdfast/src/base/node/ed25519.ts';
import { toBase64 } from '../../../src/base64.ts';
import { parseCheckpoint, parseHashes, writeCheckpointText } from '../../../src/checkpoint.ts';
import {
  LOG_KEY,
  parseVerifierKey,
  signerKey,
  signNote,
  verifyNote,
  WITNESS_KEY,
} from '../../../src/note.ts';
import {
  appendLeaf,
  hashLeaf,
  isConsistent,
  isIncluded,
  type LastLeaf,
  type TreeHead,
} from '../../../src/tree.ts';
import { consistencyProof, inclusionProof } from '../../merkle-tree.ts';

const GOPATH = '/usr/share/gocode';
const SIZE = 40;
const SIGNED_AT = 1_700_000_000;

export const experiment: Experiment = {
  about: "Holdfast and Go's sumdb packages accept each other's log checkpoints and proofs",
  needs: {
    go: 'golang-go',
    [join(GOPATH, 'src/golang.org/x/mod/sumdb/tlog/tlog.go')]: 'golang-golang-x-mod-dev',
  },
  run,
};

/** The field names match the Go program. */
interface Log {
  readonly LogKey: string;
  readonly WitnessKey: string;
  readonly Entries: readonly string[];
  readonly Checkpoints: readonly string[];
  readonly Inclusion: readonly Proof[];
  readonly Consistency: readonly Proof[];
}

interface Proof {
  readonly Of: number;
  readonly Size: number;
  readonly Hashes: readonly string[] | null;
}

async function run({ scratch }: Context): Promise<Report> {
  const program = join(scratch, 'sumdb');
  const source = new URL('sumdb/main.go', import.meta.url).pathname;
  const env = { ...process.env, GO111MODULE: 'off', GOPATH, GOCACHE: resolve('.cache/go') };
  execFileSync('go', ['build', '-o', program, source], { env });
  const theirs = JSON.parse(
    execFileSync(program, ['make'], { maxBuffer: 2 ** 27 }).toString(),
  ) as Log;
  const ours = makeLog();
  const accepted = execFileSync(program, ['check'], { input: JSON.stringify(ours) }).toString();
  const { verified, rejected } = check(theirs);
  const proofs = SIZE * (SIZE + 1);
  return {
    ok: Number(accepted) === proofs && verified === proofs + SIZE && rejected === verified,
    results: {
      'of our proofs, accepted by Go': Number(accepted),
      'of their checkpoints and proofs, accepted by us': verified,
    },
    control: { 'rejected by us after tampering': rejected, broke: rejected === verified },
  };
}

function makeLog(): Log {
  const log = signerKey('holdfast.example/log', LOG_KEY, generateEd25519());
  const witness = signerKey('holdfast.example/witness', WITNESS_KEY, generateEd25519());
  const Entries = Array.from({ length: SIZE }, (_, i) => `entry ${i} of Holdfast`);
  const leaves = Entries.map(hashLeaf);
  const Checkpoints: string[] = [];
  const [Inclusion, Consistency]: [Proof[], Proof[]] = [[], []];
  let last: LastLeaf | undefined;
  for (let Size = 1; Size <= SIZE; Size++) {
    const next = appendLeaf(last, leaves[Size - 1]!);
    last = next.last;
    const text = writeCheckpointText(log.name, next.tree);
    Checkpoints.push(`${text}\n${signNote(text, log)}\n${signNote(text, witness, SIGNED_AT)}\n`);
    for (let Of = 0; Of < Size; Of++) {
      const inclusion = Of === last.index ? last.hashes : inclusionProof(Of, Size, leaves);
      Inclusion.push({ Of, Size, Hashes: inclusion.map(toBase64) });
      const consistency = consistencyProof(Of + 1, Size, leaves);
      Consistency.push({ Of: Of + 1, Size, Hashes: consistency.map(toBase64) });
    }
  }
  return {
    LogKey: log.text,
    WitnessKey: witness.text,
    Entries,
    Checkpoints,
    Inclusion,
    Consistency,
  };
}

function check(log: Log): { verified: number; rejected: number } {
  const keys = [log.LogKey, log.WitnessKey].map(parseVerifierKey);
  const heads = new Map<number, TreeHead>();
  let verified = 0;
  let rejected = 0;
  const count = (holds: (altered: boolean) => boolean): void => {
    if (holds(false)) verified++;
    if (!holds(true)) rejected++;
  };
  for (const text of log.Checkpoints) {
    const checkpoint = parseCheckpoint(text);
    heads.set(checkpoint.size, checkpoint);
    count((altered) => hasTwoSignatures(altered ? text.replace('\n', 'x\n') : text, keys));
  }
  const other = hashLeaf('other');
  for (const { Of, Size, Hashes } of log.Inclusion) {
    const proof = parseHashes(Hashes ?? []);
    const leaf = hashLeaf(log.Entries[Of]!);
    count((altered) => isIncluded(altered ? other : leaf, Of, heads.get(Size)!, proof));
  }
  for (const { Of, Size, Hashes } of log.Consistency) {
    const [old, head, proof] = [heads.get(Of)!, heads.get(Size)!, parseHashes(Hashes ?? [])];
    count((altered) => isConsistent(old, altered ? { ...head, root: other } : head, proof));
  }
  return { verified, rejected };
}

function hasTwoSignatures(
  text: string,
  keys: readonly ReturnType<typeof parseVerifierKey>[],
): boolean {
  try {
    return verifyNote(parseCheckpoint(text).note, keys).length === 2;
  } catch {
    return false;
  }
}
