/** Tests certificates that carry a single threshold signature. */

import { Worker } from 'node:worker_threads';
import { afterAll, afterEach, expect, test, vi } from 'vitest';
import { type Sent, startLocalGroup } from '#support/witnesses.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { generateEd25519 } from '../../../holdfast/src/base/node/ed25519.ts';
import { endorse, writeCertificate } from '../admission/certificates.ts';
import { toBase64 } from '../base64.ts';
import { signerKey, WITNESS_KEY } from '../note.ts';
import { calculate } from './curve-thread.ts';
import { dealShares, readShare } from './threshold.ts';

const group = await startLocalGroup({ clock: new ManualClock(), isThreshold: true });
const { policy } = group;
const list = policy.replace(/\nthreshold .*/, '');
const { files } = await dealShares(
  group.members.map(({ key }) => key),
  3,
);
let locks = 0;
afterAll(() => group[Symbol.asyncDispose]());
afterEach(() => {
  group.network = group.deliver;
});

/** Makes a single attempt to get a certificate for a new lock, and throws if it fails. */
async function certify(text = policy): Promise<string> {
  const stop = new AbortController();
  const request = {
    lock: `${++locks}`,
    ttlMs: 10_000,
    wait: true,
    onRetry: (error: Error) => stop.abort(error),
  };
  return (await group.open('alice', text).certify(request, stop.signal))!.certificate;
}

function letLie(lies: Readonly<Record<string, (sent: Sent) => Promise<Response>>>): void {
  group.network = (sent) => (lies[sent.to] ?? group.deliver)(sent);
}

const junk = async () => new Response('A'.repeat(64));
const copied = (sent: Sent) => group.deliver({ ...sent, to: 'd' });

test('a guard accepts a threshold signature from three witnesses, and only verifies it once', async () => {
  const certificate = await certify();
  expect(certificate.split('.').at(-1)).toHaveLength(150);
  const guard = group.open();
  using checks = vi.spyOn(Worker.prototype, 'postMessage');
  await Promise.all([guard.verify(certificate), guard.verify(certificate)]);
  await guard.verify(certificate);
  expect(checks).toHaveBeenCalledTimes(1);
});

test('a guard with the threshold key also accepts a list of signatures', async () => {
  expect(await group.open().verify(await certify(list))).toMatchObject({ lock: `${locks}` });
});

test('a threshold signature that was copied from another certificate is rejected', async () => {
  const claims = await group.open().verify(await certify());
  const other = Buffer.from((await certify()).split('.')[2]!, 'base64url').subarray(0, 48);
  using checks = vi.spyOn(Worker.prototype, 'postMessage');
  for (const forged of [writeCertificate(claims, [other]), endorse(claims, other, group.keys.bob)])
    await expect(group.open().verify(forged)).rejects.toThrow('Too few witnesses');
  expect(checks).not.toHaveBeenCalled();
  await expect(group.open().verify(endorse(claims, other, group.keys.alice))).rejects.toThrow(
    'Too few witnesses',
  );
  expect(checks).toHaveBeenCalledTimes(1);
});

test('a witness reuses its signature share when it receives duplicates of a request', async () => {
  const sent = vi.spyOn(group, 'network');
  await certify();
  using signatures = vi.spyOn(Worker.prototype, 'postMessage');
  const copies = await Promise.all(
    Array.from({ length: 20 }, () => group.deliver(sent.mock.calls[0]![0])),
  );
  expect(copies.every(({ ok }) => ok)).toBe(true);
  expect(signatures).not.toHaveBeenCalled();
});

test("two signature shares aren't enough if the threshold is three", async () => {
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

test('rejects forged or copied signature shares, and names the witnesses that sent them', async () => {
  letLie({ a: junk, b: copied });
  await expect(certify()).rejects.toThrow(
    'a: Its signature is invalid; b: Its signature is invalid)',
  );
});

test.each([junk, copied])(
  'a holder gets a certificate even if one witness sends an invalid share',
  async (lie) => {
    letLie({ a: lie });
    await group.open().verify(await certify());
  },
);

test.each([
  ["isn't in the share file format", () => 'threshold x', 'is not a share file'],
  ['is missing its fields', () => '{}', 'is not a share file'],
  ['belongs to another witness', () => files[1]!, 'is for the witness b'],
  ["has another witness's secret", () => exchange('secret'), "doesn't match its threshold key"],
  [
    'has a damaged secret',
    () => files[0]!.replace(/"secret":".*"/, '"secret":"A"'),
    "doesn't match",
  ],
  ['has a damaged key', () => files[0]!.replace('"threshold":"', '"threshold":"0'), 'is malformed'],
])('rejects a share that %s', async (_, file, why) => {
  const started = readShare(file(), group.members[0]!.key);
  await expect(started).rejects.toMatchObject({ code: 'invalid-argument' });
  await expect(started).rejects.toThrow(why);
});

/** The first share file, with the property `member` taken from the second. */
function exchange(member: string): string {
  const [one, two] = files.map((file) => JSON.parse(file));
  return JSON.stringify({ ...one, [member]: two[member] });
}

test("rejects a threshold key that's malformed or was generated for a different quorum size", async () => {
  expect(() => group.open(undefined, policy.slice(0, -4))).toThrow(
    'line 9 of the policy: The threshold',
  );
  const { key } = group.members[0]!;
  const other = await dealShares([key], 1);
  const text = `${list}\nthreshold ${other.key}`;
  expect(() => group.open(undefined, text)).toThrow('needs 1 witnesses, but the policy requires 3');
  await expect(dealShares([{ ...key, id: 0 }], 1)).rejects.toThrow('key ID is 0');
});

test('a threshold key is rejected once a witness has been replaced or removed', async () => {
  const extra = signerKey('e', WITNESS_KEY, generateEd25519());
  const replaced = policy.replace(group.members[0]!.key.text, extra.text);
  expect(() => group.open(undefined, replaced)).toThrow("doesn't match the policy's witnesses");
  const dealt = await dealShares([...group.members.map(({ key }) => key), extra], 3);
  const removed = `${list}\nthreshold ${dealt.key}`;
  expect(() => group.open(undefined, removed)).toThrow("doesn't match the policy's witnesses");
});

test('a threshold key stays valid when witnesses move or are listed in another order', () => {
  const [first, second, ...rest] = policy.replace('http://a', 'http://moved').split('\n');
  expect(() => group.open(undefined, [second, first, ...rest].join('\n'))).not.toThrow();
});
