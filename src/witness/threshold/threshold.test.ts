/** Certificates with one signature, from witnesses on real stores. The network is replaced by calls. */
import { Worker } from 'node:worker_threads';
import { beforeAll, expect, test, vi } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { openMemoryEngine } from '../../engine/memory.ts';
import { GrantVerifier } from '../../guard/grants/grant-verifier.ts';
import { generateSealKey, sealKeySet, sealToken, verifySeal } from '../../guard/seals/seal.ts';
import type { SealedToken } from '../../model/seal.ts';
import { signedText } from '../certificate.ts';
import { type WitnessGroup, witnessGroup } from '../group.ts';
import { toBase64 } from '../note.ts';
import { answer } from '../requests.ts';
import { Witness } from '../witness.ts';
import { calculate } from './curve-thread.ts';
import { dealShares, readShare, THRESHOLD } from './threshold.ts';

const clock = new ManualClock({ wallMs: 1_000_000 });
const sealKeys = sealKeySet([generateSealKey('k')]);
const NAMES = ['a', 'b', 'c', 'd'];
const witnesses = new Map<string, Witness>();
let files: readonly string[] = [];
let list = '';
let policy = '';

beforeAll(async () => {
  const engines = await Promise.all(NAMES.map(() => openMemoryEngine()));
  const open = (share?: readonly string[]) =>
    Promise.all(
      NAMES.map((name, i) =>
        Witness.open(engines[i]!, { name, sealKeys, clock, share: share?.[i] }),
      ),
    );
  const keys = (await open()).map(({ key }) => key);
  const dealt = await dealShares(keys, 3);
  files = dealt.files;
  for (const [i, witness] of (await open(files)).entries()) witnesses.set(NAMES[i]!, witness);
  const lines = keys.map(({ name, text }) => `witness ${name} ${text} http://${name}`);
  list = [...lines, 'group all 3 a b c d', 'quorum all'].join('\n');
  policy = `${list}\nthreshold ${dealt.key}`;
});

function seal(token: number, resource = 'orders'): SealedToken {
  const names = { tenant: '', resource, holder: 'x' };
  const expiresAtMs = clock.wall() + 60_000;
  return {
    seal: sealToken(sealKeys, { token, ...names, expiresAtMs }),
    token,
    ...names,
    validMs: 60_000,
  };
}

type Ask = (witness: string, path: string, sealed: string) => Promise<string>;

const ask: Ask = async (name, path, body) => {
  const { status, text } = await answer(witnesses.get(name)!, [], { method: 'POST', path, body });
  if (status !== 200) throw new Error(text);
  return text;
};

/** The witnesses in `liars` answer with the result of `lie`. */
function group(liars = '', lie: Ask = ask, text = policy): WitnessGroup {
  const fetch = async (url: string, { body }: RequestInit): Promise<Response> => {
    const { hostname, pathname } = new URL(url);
    const reply = liars.includes(hostname) ? lie : ask;
    return new Response(await reply(hostname, pathname, String(body)));
  };
  return witnessGroup(text, { fetch: fetch as typeof globalThis.fetch, clock });
}

const guard = (keys: WitnessGroup): GrantVerifier =>
  new GrantVerifier('test', { clock, seal: { keys, required: true } });

test('a guard accepts one signature of three witnesses, and checks it once', async () => {
  const { seal: certificate } = await group().certify(seal(5));
  expect(certificate.split('.').at(-1)).toHaveLength(64);
  const keys = group();
  expect(() => verifySeal(keys, certificate, {}, clock.wall())).toThrow('wait for `keys.ready');
  const checks = vi.spyOn(Worker.prototype, 'postMessage');
  const verifier = guard(keys);
  const presented = [certificate, certificate, certificate];
  const verified = await Promise.all(presented.map((one) => verifier.verify(one, 'orders')));
  expect(verified.map(({ token }) => token)).toEqual([5, 5, 5]);
  await verifier.verify(certificate, 'orders');
  expect(checks).toHaveBeenCalledTimes(1);
  // The cache of results is bounded. These certificates fill it, and are refused without a calculation.
  for (let i = 0; i < 1_000; i++) await keys.ready(`hf1.${THRESHOLD}.${i}.?`);
  await verifier.verify(certificate, 'orders');
  expect(checks).toHaveBeenCalledTimes(2);
  checks.mockRestore();
});

test('a guard with the threshold key also accepts a list of signatures', async () => {
  const { seal: certificate } = await group('', ask, list).certify(seal(6));
  expect((await guard(group()).verify(certificate, 'orders')).token).toBe(6);
});

test('a signature holds for its own claims only', async () => {
  const keys = group();
  const { seal: certificate } = await keys.certify(seal(7));
  const mixed = `${signedText(seal(8).seal, THRESHOLD)}.${certificate.split('.')[3]}`;
  await expect(guard(keys).verify(mixed, 'orders')).rejects.toThrow('signature is wrong');
});

test('two of four witnesses make no certificate; control: with a threshold of two they do', async () => {
  const silent = group('ab', () => Promise.reject(new Error('no answer')));
  await expect(silent.certify(seal(9))).rejects.toMatchObject({ code: 'unavailable' });
  const holds = async (needed: number): Promise<boolean | undefined> => {
    const places = [3, 4_000_000_000, 5, 6];
    const { key, secrets } = (await calculate('deal', { needed, places }))!;
    const sign = async (i: number) => ({
      place: places[i]!,
      bytes: (await calculate('sign', { secret: secrets[i]!, text: 'x' }))!,
    });
    const signature = await calculate('combine', { shares: [await sign(0), await sign(1)] });
    const whole = { key: toBase64(key), place: 0, text: 'x', signature: signature! };
    return await calculate('verify', whole);
  };
  expect([await holds(3), await holds(2)]).toEqual([false, true]);
});

/** By the name of the liar. */
const LIES: Readonly<Record<string, Ask>> = {
  // Bytes that are not a valid share.
  a: async (_name, _path, sealed) => `${signedText(sealed, THRESHOLD)}.${'A'.repeat(64)}`,
  // The share of another witness.
  b: (_, path, sealed) => ask('d', path, sealed),
  // A share for other claims.
  c: async (name, path, sealed) => {
    const [, , , share] = (await ask(name, path, seal(1, 'other').seal)).split('.');
    return `${signedText(sealed, THRESHOLD)}.${share}`;
  },
};
const lie: Ask = (name, path, sealed) => LIES[name]!(name, path, sealed);

test('shares that are forged, copied or for other claims are refused, and their witnesses named', async () => {
  const why = 'its share does not hold';
  const refused = group('abc', lie).certify(seal(20));
  await expect(refused).rejects.toThrow(`a: ${why}; b: ${why}; c: ${why})`);
});

test('one wrong share does not prevent a certificate', async () => {
  const keys = group('b', lie);
  const { seal: certificate } = await keys.certify(seal(21));
  expect((await guard(keys).verify(certificate, 'orders')).token).toBe(21);
});

test.each([
  ['is no share file', () => 'threshold x', 'is no share'],
  ['lacks a member', () => '{}', 'is no share'],
  ['belongs to another witness', () => files[1]!, 'is for the witness b'],
  ['has another secret', () => exchange('secret'), 'does not belong to its threshold key'],
  ['has a damaged secret', () => files[0]!.replace(/"secret":".*"/, '"secret":"A"'), 'belong'],
  ['has a damaged key', () => files[0]!.replace('"threshold":"', '"threshold":"0'), 'is damaged'],
])('a share that %s is refused', async (_, file, why) => {
  const started = readShare(file(), witnesses.get('a')!.key);
  await expect(started).rejects.toMatchObject({ code: 'invalid-argument' });
  await expect(started).rejects.toThrow(why);
});

/** The first share file, with the property `member` taken from the second. */
function exchange(member: string): string {
  const [one, two] = files.map((file) => JSON.parse(file));
  return JSON.stringify({ ...one, [member]: two[member] });
}

test('a threshold key that is damaged, or for another number of witnesses, is refused', async () => {
  expect(() => witnessGroup(policy.slice(0, -4))).toThrow('line 7 of the policy: the threshold');
  const { key } = witnesses.get('a')!;
  const other = await dealShares([key], 1);
  const text = `${list}\nthreshold ${other.key}`;
  expect(() => witnessGroup(text)).toThrow('needs 1 witnesses, and the policy 3');
  await expect(dealShares([key, key], 1)).rejects.toThrow('that of another');
  await expect(dealShares([{ ...key, id: 0 }], 1)).rejects.toThrow('the id 0');
});
