/** A log with one witness, which it reaches without a network. */
import { createHash } from 'node:crypto';
import { expect, onTestFinished, test, vi } from 'vitest';
import { utf8 } from '../base/bytes.ts';
import { ManualClock } from '../base/clock.ts';
import { deferred } from '../base/deferred.ts';
import { connect } from '../client/client.ts';
import { openMemoryEngine } from '../engine/memory.ts';
import { SIGNER_KEY } from '../model/signer-key.ts';
import { certifyFiles } from './directory-state.ts';
import { CertifiedLog } from './log.ts';
import { parseVerifierKey } from './note.ts';
import { answer } from './requests.ts';
import { verifyProof } from './verify.ts';
import { Witness } from './witness.ts';

const name = 'example.com/log';
const error = (code: string, why: string): Error =>
  expect.objectContaining({ code, message: expect.stringContaining(why) });

async function start() {
  const clock = new ManualClock({ wallMs: 1_000_000 });
  const [engine, witnessEngine] = [openMemoryEngine(), openMemoryEngine()];
  onTestFinished(() => witnessEngine.close());
  const witness = await Witness.open(witnessEngine, { name: 'w.example/1', clock });
  const askWitness: typeof fetch = async (url, init) => {
    const request = { method: 'POST', path: new URL(`${url}`).pathname, body: `${init?.body}` };
    const { status, text } = await answer(witness, [parseVerifierKey(log.key)], request);
    return new Response(text, { status });
  };
  const send = vi.fn(askWitness);
  const options = { name, clock, fetch: send };
  const log: CertifiedLog = await CertifiedLog.open(engine, options);
  onTestFinished(() => log.close());
  const policy = `log ${log.key}\nwitness one ${witness.key.text} http://one\nquorum one`;
  return { log, policy, engine, options, clock, send, askWitness };
}

test('an addition returns the index of its first entry, also across batches or without entries', async () => {
  const { log } = await start();
  expect([await log.size(), await log.add([])]).toEqual([0, 0]);
  expect(await log.add(['a', 'b'])).toBe(0);
  expect(await log.add(Array.from({ length: 33 }, (_, i) => `${i}`))).toBe(2);
  expect([await log.size(), await log.add([])]).toEqual([35, 35]);
});

test('a log without entries cannot be certified', async () => {
  const { log, policy } = await start();
  await expect(log.certify(policy)).rejects.toEqual(error('invalid-argument', 'no entries'));
});

test('only entries that witnesses have signed can be proved', async () => {
  const { log, policy } = await start();
  await log.add(['a', 'b']);
  await expect(log.prove(0)).rejects.toEqual(error('invalid-argument', 'not in the 0 entries'));
  await log.certify(policy);
  await log.add(['c']);
  for (const index of [-1, 0.5, 2, Number.NaN]) {
    const refusal = error('invalid-argument', 'not in the 2 entries');
    await expect(log.prove(index), `${index}`).rejects.toEqual(refusal);
  }
  expect(verifyProof(await log.prove(1), policy, utf8('b'))).toEqual({
    log: name,
    index: 1,
    size: 2,
    entry: 'b',
    witnesses: [{ name: 'w.example/1', atSeconds: 1_000 }],
  });
});

test('the content that the verifier gives counts, and not the entry in the proof', async () => {
  const { log, policy } = await start();
  await log.add(['a']);
  await log.certify(policy);
  const [bare, withEntry] = [await log.prove(0), await log.prove(0, 'a')];
  expect(() => verifyProof(bare, policy)).toThrow(error('invalid-argument', 'is needed'));
  expect(() => verifyProof(withEntry, policy, utf8('b'))).toThrow(
    error('proof-invalid', 'not the content'),
  );
});

test('a file is proved only if it was certified, with its content and an intact proof', async () => {
  const { log, policy } = await start();
  const sha256 = createHash('sha256').update('paid').digest('hex');
  const certified = await certifyFiles(log, [{ name: 'a', sizeBytes: 4, sha256 }], policy);
  await expect(certified.prove('b')).rejects.toMatchObject({ code: 'not-found' });
  const proof = await certified.prove('a');
  expect(verifyProof(proof, policy, utf8('paid')).file).toBe('a');
  expect(() => verifyProof(proof, policy)).toThrow(error('invalid-argument', 'is needed'));
  const altered = (more: object): string =>
    JSON.stringify({ file: 'a', index: 0, files: 1, hashes: [], ...more });
  const renamed = await log.prove(0, altered({ file: 'b' }));
  expect(() => verifyProof(renamed, policy, utf8('paid'))).toThrow('not the content');
  const changes = [{ index: 1 }, { index: '0' }, { file: 1 }, { hashes: '' }, { files: 2 }];
  for (const extra of ['{"file":', ...changes.map(altered)]) {
    const damaged = await log.prove(0, extra);
    expect(() => verifyProof(damaged, policy, utf8('paid')), extra).toThrow(
      error('invalid-argument', 'the proof of this file is damaged'),
    );
  }
});

test('a late signature of an older checkpoint does not replace a newer one', async () => {
  const { log, policy, send, askWitness } = await start();
  const [signed, delivered] = [deferred<void>(), deferred<void>()];
  send.mockImplementationOnce(async (url, init) => {
    const response = await askWitness(url, init);
    signed.resolve();
    await delivered.promise;
    return response;
  });
  await log.add(['a']);
  const older = log.certify(policy);
  await signed.promise;
  await log.add(['b']);
  await log.certify(policy);
  delivered.resolve();
  await older;
  expect(verifyProof(await log.prove(1, 'b'), policy).size).toBe(2);
});

test('a log that was opened again learns from the witness what it has signed', async () => {
  const { log, policy, engine, options, send } = await start();
  await log.add(['a']);
  await log.certify(policy);
  const reopened = await CertifiedLog.open(engine, options);
  await reopened.certify(policy);
  await reopened.add(['b']);
  await reopened.certify(policy);
  const firstLines = send.mock.calls.map(([, init]) => `${init?.body}`.split('\n')[0]);
  expect(firstLines).toEqual(['old 0', 'old 0', 'old 1', 'old 1']);
});

test.each([
  [409, '2\n', 'stale', 'one: it has signed 2 entries of this log'],
  [200, '— w.example/2 AAAAAAAA\n', 'unavailable', 'one: it has not signed'],
  [502, '', 'unavailable', 'one: it answered with 502'],
  [500, 'x'.repeat(65_536), 'unavailable', `(one: ${'x'.repeat(200)})`],
  [500, 'x'.repeat(65_537), 'unavailable', 'one: its answer is too long'],
])('a wrong answer with status %i certifies nothing (case %#)', async (status, body, code, why) => {
  const { log, policy, send } = await start();
  await log.add(['a']);
  send.mockImplementation(async () => new Response(body, { status }));
  await expect(log.certify(policy)).rejects.toEqual(error(code, why));
  await expect(log.prove(0)).rejects.toMatchObject({ code: 'invalid-argument' });
});

test('a failed request is repeated once, and then its cause is reported', async () => {
  const { log, policy, send } = await start();
  await log.add(['a']);
  const failure = new TypeError('fetch failed', { cause: new Error('ECONNRESET') });
  send.mockRejectedValueOnce(failure).mockRejectedValueOnce(failure);
  await expect(log.certify(policy)).rejects.toEqual(error('unavailable', 'one: ECONNRESET'));
  send.mockRejectedValueOnce(failure);
  await log.certify(policy);
  expect(send).toHaveBeenCalledTimes(4);
});

test('a witness without a URL is named in the error', async () => {
  const { log, policy } = await start();
  await log.add(['a']);
  await expect(log.certify(policy.replace(' http://one', ''))).rejects.toThrow('no URL of one');
});

test.each(['5 s', 'an abort'])('the wait for a silent witness ends after %s', async (end) => {
  const { log, policy, clock, send } = await start();
  const [asked, controller] = [deferred<AbortSignal>(), new AbortController()];
  send.mockImplementation((_, init) => {
    const signal = init!.signal!;
    asked.resolve(signal);
    return new Promise((_resolve, reject) => {
      signal.addEventListener('abort', () => reject(signal.reason));
    });
  });
  await log.add(['a']);
  const certifying = log.certify(policy, { signal: controller.signal });
  const request = await asked.promise;
  clock.advance(4_999);
  expect(request.aborted).toBe(false);
  const reason = new Error('shutdown');
  if (end === '5 s') clock.advance(1);
  else controller.abort(reason);
  await expect(certifying).rejects.toEqual(
    end === '5 s' ? error('unavailable', 'no answer came in time') : reason,
  );
  expect(send).toHaveBeenCalledTimes(1);
  expect(clock.nextAlarmAt()).toBeUndefined();
});

test('a log that lacks a node of its tree is corrupt, and does not grow', async () => {
  const { log, engine } = await start();
  await log.add(['a']);
  await using hf = await connect(engine);
  await hf.transact((at) => at.delete('log/node/0/0'));
  await expect(log.add(['b'])).rejects.toMatchObject({ code: 'corrupt' });
  expect(await log.size()).toBe(1);
});

test.each([
  [undefined, 'needs a name'],
  ['', 'no name for a key'],
  ['my log', 'no name for a key'],
  ['a+b', 'no name for a key'],
])(
  'a new log with the name %j is refused, and its store is closed unchanged',
  async (name, why) => {
    await using engine = openMemoryEngine();
    const close = vi.spyOn(engine, 'close').mockResolvedValueOnce();
    await expect(CertifiedLog.open(engine, { name })).rejects.toEqual(
      error('invalid-argument', why),
    );
    expect(close).toHaveBeenCalledTimes(1);
    expect((await engine.records({ exactly: [SIGNER_KEY] })).items).toEqual([]);
  },
);

test('a log cannot be opened under another name', async () => {
  const { engine } = await start();
  await expect(CertifiedLog.open(engine, { name: 'example.com/other' })).rejects.toEqual(
    error('invalid-argument', `the name in this store is ${name}`),
  );
});

test('a store with data but without a key gets no new key', async () => {
  const engine = openMemoryEngine();
  await using hf = await connect(engine);
  await hf.cell('log/head').update(() => 'restored');
  await expect(CertifiedLog.open(engine, { name })).rejects.toMatchObject({
    code: 'unsupported',
  });
});
