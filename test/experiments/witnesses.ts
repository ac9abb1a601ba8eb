/**
 * Witnesses certify tokens while the authority and as many witnesses as possible lie: 1 of 4, and 2 of 7. The authority seals
 * each token for two holders, each of which is the first at half of the witnesses, and old tokens once more. The liars sign
 * everything, repeat old signatures, answer differently each time, or say nothing. The honest ones are real processes.
 *
 * No token may get certificates for two holder names, and a guard must refuse everything forged, with a list of signatures and with
 * one threshold signature. Control: a guard for which 2f of the same witnesses are enough accepts two holders of one token.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Context, Experiment, Report, Results } from '../../scripts/experiment.ts';
import { fromBase64url } from '../../src/base/base64url.ts';
import { type Bytes, EMPTY } from '../../src/base/bytes.ts';
import { generateEd25519 } from '../../src/base/node/ed25519.ts';
import { systemClock } from '../../src/base/node/system.ts';
import { seededRandom } from '../../src/base/random.ts';
import { type FileGuard, guardFiles } from '../../src/guard/file/index.ts';
import {
  generateSealKey,
  type SealKeySet,
  sealKeySet,
  sealToken,
  verifySeal,
} from '../../src/guard/seals/seal.ts';
import { HoldfastError } from '../../src/model/errors.ts';
import type { SealedToken } from '../../src/model/seal.ts';
import { writeSealKeys } from '../../src/model/seal-keys.ts';
import type { Token } from '../../src/model/token.ts';
import { joinSignatures, signedText } from '../../src/witness/certificate.ts';
import { signerKey, type VerifierKey, WITNESS_KEY } from '../../src/witness/note.ts';
import { type KnownWitness, parsePolicy } from '../../src/witness/policy.ts';
import { dealShares } from '../../src/witness/threshold/threshold.ts';
import { quantile } from './support/child.ts';
import { type Form, listForm, thresholdForm } from './witnesses/forms.ts';
import {
  type Conspiracy,
  createHonest,
  LIES,
  startHonest,
  startLiar,
} from './witnesses/members.ts';

const LOCK = 'orders';
const LIFE_MS = 600_000;
const GRANTS = 20;

export const experiment: Experiment = {
  about: 'witnesses certify tokens while the authority and a third of them lie',
  run,
};

async function run(context: Context): Promise<Report> {
  const rounds = context.long ? 100 : 6;
  const results: Record<string, Results[string]> = {};
  const control: Record<string, Results[string]> = {};
  let isFine = true;
  let broke = true;
  for (const liars of [1, 2]) {
    const group = await startGroup(context, liars);
    for (const form of group.forms) {
      const found = await attack(group, form, rounds);
      const name = `${liars} of ${3 * liars + 1}, ${form.name}`;
      Object.assign(results, named(name, found));
      control[`${name}: tokens certified for both holders by ${2 * liars}`] = found.bothOfFewer;
      isFine &&= isHeld(found);
      broke &&= found.bothOfFewer > 0;
    }
  }
  return { ok: isFine && broke, results, control: { ...control, broke } };
}

interface Group {
  readonly authority: SealKeySet;
  readonly witnesses: readonly KnownWitness[];
  readonly forms: readonly Form[];
  readonly guard: FileGuard;
  readonly conspiracy: Conspiracy;
  /** Rises with each token of the authority. */
  lastToken: Token;
}

async function startGroup(context: Context, liars: number): Promise<Group> {
  const random = seededRandom(context.seed + liars);
  const authorityKey = generateSealKey('authority');
  const authority = sealKeySet([authorityKey]);
  const keysFile = join(context.scratch, `keys-${liars}.json`);
  writeFileSync(keysFile, writeSealKeys([authorityKey]));
  const conspiracy: Conspiracy = { lie: 'sign everything' };
  const needed = 2 * liars + 1;
  const traitors = Array.from({ length: liars }, (_, i) =>
    signerKey(`liar-${i}`, WITNESS_KEY, generateEd25519()),
  );
  const names = Array.from({ length: needed }, (_, i) => `honest-${liars}-${i}`);
  const honest = await Promise.all(names.map((name) => createHonest(context, name)));
  const { key: threshold, files } = await dealShares([...traitors, ...honest], needed);
  const lines = await Promise.all([
    ...traitors.map((key, i) =>
      startLiar(context, { key, share: files[i]!, authority, random }, conspiracy),
    ),
    ...names.map((name, i) => startHonest(context, name, { keysFile, share: files[liars + i]! })),
  ]);
  const members = lines.map((line) => line.split(' ')[1]).join(' ');
  const policy = [...lines, `group all ${needed} ${members}`, 'quorum all'].join('\n');
  const { witnesses } = parsePolicy(policy);
  const keys = witnesses.map(({ key }) => key);
  const one = await thresholdForm(`${policy}\nthreshold ${threshold}`, keys, liars);
  const guard = await guardFiles(join(context.scratch, `files-${liars}`), {
    lock: LOCK,
    seal: { keys: one.guard, required: true },
  });
  context.cleanup(() => guard.close());
  const forms = [listForm(policy, keys, liars), one];
  return { authority, witnesses, forms, guard, conspiracy, lastToken: 100 };
}

interface Found {
  /** Tokens that the authority gave to two holders. */
  tokens: number;
  certified: number;
  both: number;
  /** The same signatures, for a guard that needs only 2f of them. */
  bothOfFewer: number;
  /** Tokens certified after a higher one. */
  old: number;
  forged: number;
  grants: number;
  grantMs: number;
  checkMs: number;
}

function isHeld({ both, old, forged, certified, grants }: Found): boolean {
  return both + old + forged === 0 && certified > 0 && grants > 0;
}

function named(name: string, found: Found): Results {
  return {
    [`${name}: tokens that the authority gave to two holders`]: found.tokens,
    [`${name}: certified`]: found.certified,
    [`${name}: certified for both holders`]: found.both,
    [`${name}: certified after a higher one`]: found.old,
    [`${name}: forged certificates that the guard accepted`]: found.forged,
    [`${name}: grants while the liars say nothing`]: found.grants,
    [`${name}: ms per grant`]: found.grantMs,
    [`${name}: ms per check`]: found.checkMs,
  };
}

async function attack(group: Group, form: Form, rounds: number): Promise<Found> {
  const { authority, guard, conspiracy } = group;
  const found = { tokens: 0, certified: 0, both: 0, bothOfFewer: 0, old: 0, forged: 0 };
  for (let round = 1; round <= rounds; round++) {
    conspiracy.lie = LIES[round % (LIES.length - 1)]!;
    group.lastToken += 2;
    const token = group.lastToken;
    const sealed = ['a', 'b'].map((holder) => seal(authority, token, holder));
    const { certificates, weak } = await collect(group, form, sealed);
    const [first, ...more] = await accepted(form.guard, certificates);
    found.tokens++;
    if (first) found.certified++;
    if (more.length > 0) found.both++;
    if ((await accepted(form.weakGuard, weak)).length > 1) found.bothOfFewer++;
    const old = await collect(group, form, [seal(authority, token - 1, 'c')]);
    if ((await accepted(form.guard, old.certificates)).length > 0) found.old++;
    const other = signedText(seal(authority, token + 1, 'd'), form.keyId);
    const refused = certificates.filter((one) => one !== first);
    const forged = [...sealed, ...weak, ...forge(refused, other), ...old.certificates];
    if (first) await guard.enter(first, (dir) => dir.write('order.json', `${token}`));
    for (const one of forged) {
      if (one !== first && (await isAdmitted(guard, one))) found.forged++;
    }
  }
  return { ...found, ...(await measure(group, form)) };
}

function seal(authority: SealKeySet, token: Token, holder: string, resource = LOCK): string {
  const expiresAtMs = systemClock.wall() + LIFE_MS - 10_000;
  return sealToken(authority, { token, tenant: '', resource, holder, authority: 'x', expiresAtMs });
}

/** Asks every witness for all of these, and makes certificates of the valid signatures. */
async function collect({ witnesses }: Group, form: Form, sealed: readonly string[]) {
  const texts = sealed.map((one) => signedText(one, form.keyId));
  const signatures = sealed.map(() => new Map<VerifierKey, Bytes>());
  const askInTurn = async ({ url, key }: KnownWitness, at: number): Promise<void> => {
    const order = at % 2 === 0 ? [...sealed.keys()] : [...sealed.keys()].reverse();
    for (const i of order) {
      const request = { method: 'POST', body: sealed[i]!, headers: { connection: 'close' } };
      const answer = await fetch(`${url}/${form.path}`, request);
      const signature = await form.read(await answer.text(), texts[i]!, key);
      if (signature) signatures[i]!.set(key, signature);
    }
  };
  await Promise.all(witnesses.map(askInTurn));
  return {
    certificates: await Promise.all(texts.map((text, i) => form.join(text, signatures[i]!))),
    weak: await Promise.all(texts.map((text, i) => form.joinWeak(text, signatures[i]!))),
  };
}

async function accepted(keys: Form['guard'], certificates: readonly string[]): Promise<string[]> {
  const valid: string[] = [];
  for (const one of certificates) {
    try {
      await keys.ready?.(one);
      verifySeal(keys, one, { resource: LOCK }, systemClock.wall());
      valid.push(one);
    } catch (error) {
      if (!HoldfastError.is(error, 'token-unsealed')) throw error;
    }
  }
  return valid;
}

/** Repeats signatures, and attaches them to other claims. `refused` are certificates with too few of them. */
function forge(refused: readonly string[], other: string): string[] {
  return refused.flatMap((one) => {
    const end = one.lastIndexOf('.');
    const signatures = fromBase64url(one.slice(end + 1)) ?? EMPTY;
    const repeated = Array.from({ length: 9 }, () => signatures);
    return [joinSignatures(one.slice(0, end), repeated), joinSignatures(other, repeated)];
  });
}

async function isAdmitted(guard: FileGuard, certificate: string): Promise<boolean> {
  try {
    await guard.enter(certificate, (dir) => dir.write('order.json', 'forged'));
    return true;
  } catch (error) {
    if (HoldfastError.is(error, 'token-unsealed') || HoldfastError.is(error, 'stale')) return false;
    throw error;
  }
}

/** Certifies tokens while the liars say nothing. */
async function measure(group: Group, { holder, guard }: Form) {
  group.conspiracy.lie = 'say nothing';
  const [grants, checks]: [number[], number[]] = [[], []];
  for (let i = 0; i < GRANTS; i++) {
    const sealed = { seal: seal(group.authority, ++group.lastToken, 'a') } as SealedToken;
    const asked = systemClock.now();
    const { seal: certificate } = await holder.certify(sealed);
    const certified = systemClock.now();
    await guard.ready?.(certificate);
    verifySeal(guard, certificate, { resource: LOCK }, systemClock.wall());
    checks.push(systemClock.now() - certified);
    grants.push(certified - asked);
    if (i === 0)
      await group.guard.enter(certificate, (dir) => dir.write('order.json', 'certified'));
  }
  const median = (values: readonly number[]) => Number(quantile(values, 0.5).toFixed(2));
  return { grants: grants.length, grantMs: median(grants), checkMs: median(checks) };
}
