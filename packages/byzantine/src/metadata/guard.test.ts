/**
 * Tests the metadata guard with holders, sequencers, and witnesses in one process.
 * `prove witnesses` covers more attacks.
 */
import { expect, onTestFinished, test, vi } from 'vitest';
import { filesLine, propose } from '#support/metadata.ts';
import { startLocalGroup } from '#support/witnesses.ts';
import { openMemoryBackend } from '../../../holdfast/src/backend/memory.ts';
import { connect } from '../../../holdfast/src/client/client.ts';
import { generateSecretKey, parseSecretKey } from '../note.ts';
import { parsePolicy } from '../policy.ts';
import { hashContent, signCommit } from './commit.ts';
import { guardMetadata } from './guard.ts';
import { MetadataLog, writeFilesLine } from './log.ts';
import { LogSequencer } from './sequencer.ts';
import { exchangeHeads } from './witnessing.ts';

const key = parseSecretKey(generateSecretKey('example.com/orders'));
const EVERYTHING = '{"atLeast":0}';
const isWrite = (request: string): boolean => JSON.parse(request).commit?.changes.length > 0;
const down = async (): Promise<Response> => new Response('', { status: 503 });

async function start() {
  const group = await startLocalGroup({ lines: (own) => [filesLine(key, own)] });
  const backend = openMemoryBackend();
  const locks = await connect(backend);
  onTestFinished(async () => {
    for (const part of [locks, backend, group]) await part[Symbol.asyncDispose]();
  });
  const witnesses = group.open('alice');
  const sequencer = new LogSequencer(locks, witnesses, key);
  const open = (handle = (request: string) => sequencer.handle(request)) =>
    guardMetadata({ handle }, { locks, witnesses });
  const orders = await open();
  const record = (data: string, guard = orders, signal?: AbortSignal) =>
    guard.withLock('orders/42', (files) => files.record('42.json', data), { signal });
  const stored = async () => (await backend.records({ prefix: 'sequencer/', limit: 100 })).items;
  return {
    group,
    locks,
    witnesses,
    sequencer,
    open,
    orders,
    record,
    stored,
    log: MetadataLog.find(witnesses.policy),
  };
}

test('reads reflect commits and deletions while one witness is down', async () => {
  const { group, orders, stored } = await start();
  group.network = (sent) => (sent.to === 'a' ? down() : group.deliver(sent));
  expect(await orders.list()).toEqual([]);
  await orders.withLock('orders/42', async (files) => {
    await files.commit([
      { path: '42.json', data: 'unpaid' },
      { path: '42.pdf', data: '' },
    ]);
    await files.verify('42.pdf', '');
    group.network = (sent) => (sent.to === 'b' ? down() : group.deliver(sent));
    await Promise.all([files.record('42.json', 'paid'), files.delete('42.pdf')]);
    expect(await files.stat('42.pdf')).toBeUndefined();
  });
  expect(await orders.list()).toMatchObject([{ path: '42.json', sizeBytes: 4 }]);
  await expect(orders.verify('42.json', 'unpaid')).rejects.toThrow('has different content');
  await expect(orders.verify('42.json', undefined)).rejects.toThrow('exists');
  await expect(orders.verify('42.pdf', '')).rejects.toThrow('does not exist');
  // The store only has three records: the remaining file, its lock's mark, and the log's progress.
  expect(await stored()).toHaveLength(3);
});

test("rejects an invalid path, the wrong lock, and a grant that witnesses haven't certified", async () => {
  const { locks, orders } = await start();
  const rejected = (call: Promise<unknown>, code: string) =>
    expect(call).rejects.toMatchObject({ code, outcome: 'rejected' });
  await orders.withLock('orders/42', async (files) => {
    await rejected(files.record('43.json', ''), 'wrong-lock');
    for (const path of ['', './42.json', 'a//b', '../a', '42.\n'])
      await rejected(files.record(path, ''), 'invalid-argument');
    await rejected(files.record('42.json', undefined as never), 'invalid-argument');
    await rejected(
      files.commit(['paid', 'unpaid'].map((data) => ({ path: '42.json', data }))),
      'invalid-argument',
    );
  });
  await rejected(
    orders.withLock('billing', () => {}),
    'wrong-lock',
  );
  await locks.withLock('orders/42', (grant) =>
    rejected(
      orders.withFence(grant, () => {}),
      'invalid-token',
    ),
  );
  expect(await orders.list()).toEqual([]);
});

test('holders of different locks can commit concurrently through sequencers that share a store', async () => {
  const { locks, witnesses, orders } = await start();
  await Promise.all(
    [...'1234'].map(async (name) => {
      const own = await guardMetadata(new LogSequencer(locks, witnesses, key), {
        locks,
        witnesses,
      });
      await own.withLock(`orders/${name}`, (files) => files.record(name, name));
    }),
  );
  expect((await orders.list()).map(({ path }) => path)).toEqual([...'1234']);
});

test('a commit succeeds exactly once if the sequencer applies it but reports an error', async () => {
  const { sequencer, open, orders, record, log } = await start();
  let hasDenied = false;
  await record(
    'paid',
    await open(async (request) => {
      const response = await sequencer.handle(request);
      if (hasDenied || !isWrite(request)) return response;
      hasDenied = true;
      await orders.withLock('orders/7', () => {});
      throw new Error('refused');
    }),
  );
  expect(log.readState(await sequencer.handle(EVERYTHING)).head.number).toBe(3);
});

test.each([
  ["can't be applied after the next holder's fence", true, undefined],
  ['is applied late if the next holder never fences (control)', false, 'late'],
])('a commit that the sequencer withholds %s', async (_, isFenced, content) => {
  const { sequencer, open, orders, record } = await start();
  const giveUp = new AbortController();
  let withheld = '';
  const guard = await open(async (request) => {
    if (!isWrite(request)) return await sequencer.handle(request);
    withheld = request;
    giveUp.abort();
    throw new Error('refused');
  });
  await expect(record('late', guard, giveUp.signal)).rejects.toMatchObject({ outcome: 'unknown' });
  await (isFenced
    ? orders.withLock('orders/42', () => sequencer.handle(withheld))
    : sequencer.handle(withheld));
  await orders.verify('42.json', content);
});

test("replaying the responses to an earlier commit doesn't acknowledge a new, identical commit", async () => {
  const { locks, witnesses, sequencer, open } = await start();
  await using grant = await locks.acquire('orders/42', { witnesses, ttl: '1m' });
  const responses: string[] = [];
  const recording = await open(
    async (request) => responses[responses.push(await sequencer.handle(request)) - 1]!,
  );
  const replaying = await open(async () => responses.shift() ?? '');
  for (const data of ['busy', 'idle'])
    await recording.withFence(grant, (files) => files.record('42.json', data));
  await expect(
    replaying.withFence(grant, (files) => files.record('42.json', 'busy')),
  ).rejects.toMatchObject({ code: 'invalid-proof' });
});

test("concurrent commits under different locks don't force each other to retry", async () => {
  const { sequencer, open } = await start();
  let writes = 0;
  const guard = await open((request) => {
    if (isWrite(request)) writes++;
    return sequencer.handle(request);
  });
  await Promise.all(
    [...'12345678'].map((name) =>
      guard.withLock(`orders/${name}`, (files) => files.record(name, '')),
    ),
  );
  expect(writes).toBe(8);
});

test('concurrent callbacks that share a grant commit one at a time, without retries', async () => {
  const { locks, witnesses, sequencer, open } = await start();
  await using grant = await locks.acquire('orders/42', { witnesses });
  let commits = 0;
  const guard = await open((request) => {
    if (JSON.parse(request).commit) commits++;
    return sequencer.handle(request);
  });
  await Promise.all(
    [...'abcd'].map((type) => guard.withFence(grant, (files) => files.record(`42.${type}`, ''))),
  );
  expect(commits).toBe(8);
});

test('a holder can continue with a standby sequencer', async () => {
  const { locks, witnesses, sequencer, open } = await start();
  const sequencers = [sequencer, new LogSequencer(locks, witnesses, key)];
  await sequencers[1]!.load();
  const guard = await open((request) => sequencers[0]!.handle(request));
  await guard.withLock('orders/42', async (files) => {
    await files.record('42.json', 'first');
    sequencers.shift();
    await files.record('42.json', 'second');
  });
});

test("a holder doesn't retry a commit if a later commit makes its outcome impossible to determine", async () => {
  const { locks, witnesses, sequencer, open, orders } = await start();
  await using grant = await locks.acquire('orders/42', { witnesses });
  const guard = await open(async (request) => {
    await sequencer.handle(request);
    if (isWrite(request))
      await orders.withFence(grant, (files) => files.record('42.json', 'second'));
    return await sequencer.handle(request);
  });
  await guard.withFence(grant, async (files) => {
    await expect(files.record('42.json', 'first')).rejects.toMatchObject({ outcome: 'unknown' });
    await expect(files.stat('42.json')).rejects.toMatchObject({ outcome: 'unknown' });
  });
  await orders.verify('42.json', 'second');
});

test('rejects an outdated state even if old witness responses are replayed', async () => {
  const { group, sequencer, open, record } = await start();
  const responses = new Map<string, string>();
  await record('unpaid');
  const old = await sequencer.handle(EVERYTHING);
  const reader = await open(async () => old);
  group.network = async (sent) =>
    new Response(responses.set(sent.to, await (await group.deliver(sent)).text()).get(sent.to));
  await reader.verify('42.json', 'unpaid');
  group.network = group.deliver;
  await record('paid');
  await expect(reader.stat('42.json')).rejects.toThrow('the witnesses have already seen commit 4');
  group.network = async ({ to }) => new Response(responses.get(to));
  await expect(reader.stat('42.json', { waitTimeout: 200 })).rejects.toMatchObject({
    code: 'unavailable',
  });
});

test('a witness never signs two different commits with the same sequence number', async () => {
  const { group, locks, witnesses, sequencer, log } = await start();
  await using grant = await locks.acquire('orders/42', { witnesses });
  const writer = await witnesses.verify(grant.certification!.certificate);
  const state = log.readState(await sequencer.handle(EVERYTHING));
  const sign = (...paths: string[]) =>
    signCommit(
      {
        origin: log.origin,
        previous: '',
        changes: paths.map((path) => [path, hashContent('')]),
      },
      grant.certification!,
    );
  const valid = { state, writer, commit: sign('42.json') };
  const request = (more = {}, by = key) => propose(log, by, { ...valid, ...more }).proposal;
  for (const [body, status] of [
    [null, 400],
    [{ commit: { ...valid.commit, changes: [1] } }, 400],
    [request({ commit: sign('42.json', '42.json') }), 400],
    [request({ commit: sign('43.json') }), 403],
    [request({ commit: { ...valid.commit, changes: [] } }), 403],
    [request({ updates: [] }), 403],
    [request({}, group.keys.bob), 403],
    [{ ...request(), proof: ['a', 'b'] }, 403],
    [request(), 200],
    [request({ commit: sign('42.pdf') }), 409],
    [request(), 200],
  ]) {
    const response = await group.deliver({
      to: 'a',
      path: '/sign-commit',
      body: JSON.stringify(body),
    });
    expect(response.status, await response.text()).toBe(status);
  }
});

test('a successor log includes a commit that was certified but not stored', async () => {
  const { group, locks, witnesses, sequencer, open, record, log } = await start();
  const giveUp = new AbortController();
  const guard = await open(async (request) => {
    if (!isWrite(request)) return await sequencer.handle(request);
    group.network = (sent) =>
      group.deliver(sent).then((response) => (sent.path === '/head' ? down() : response));
    return await sequencer.handle(request).finally(() => giveUp.abort());
  });
  await expect(record('paid', guard, giveUp.signal)).rejects.toMatchObject({ outcome: 'unknown' });
  group.network = group.deliver;
  const [head] = await exchangeHeads(log, witnesses);
  const line = writeFilesLine(log.draftSuccessor(head!), log.policy);
  const next = group.open(undefined, group.policy.replace(/^files .*/m, line));
  await group.restart(group.policy.replace(/^files .*/m, line));
  await (await guardMetadata(new LogSequencer(locks, next, key), { witnesses: next })).verify(
    '42.json',
    'paid',
  );
  await expect(sequencer.load()).rejects.toThrow('Use the newest policy');
});

test("a sequencer restores a record that's missing from its store by asking the witnesses", async () => {
  const { group, locks, witnesses, record, stored } = await start();
  await using others = await startLocalGroup();
  const replaced = group.policy.replace(group.members[0]!.key.text, others.members[0]!.key.text);
  expect(() => MetadataLog.find(parsePolicy(replaced))).toThrow('sequencer continue');
  await record('paid');
  const [leaf] = await stored();
  await locks.transact((at) => at.delete(leaf!.key));
  group.network = down;
  await expect(new LogSequencer(locks, witnesses, key).load()).rejects.toMatchObject({
    code: 'unavailable',
  });
  group.network = group.deliver;
  await new LogSequencer(locks, witnesses, key).load();
  expect(await stored()).toContainEqual(
    expect.objectContaining({ key: leaf!.key, value: leaf!.value }),
  );
});

test("a flood of reads for a commit that doesn't exist yet makes the sequencer recover only once", async () => {
  const { sequencer, record, orders } = await start();
  const recover = vi.spyOn(sequencer, 'recover');
  const flood = () =>
    Promise.allSettled(
      Array.from({ length: 1_001 }, () => sequencer.handle('{"atLeast":1e15,"keys":[]}')),
    );
  const results = await flood();
  expect(recover).toHaveBeenCalledTimes(1);
  expect(results.filter(({ status }) => status === 'rejected')).toMatchObject([
    { reason: { code: 'resource-exhausted' } },
  ]);
  await Promise.all([flood(), record('paid')]);
  await orders.verify('42.json', 'paid');
});

test('a read on a standby sequencer sees a commit that was made while the standby was recovering', async () => {
  const { locks, witnesses, record, log } = await start();
  const standby = new LogSequencer(locks, witnesses, key);
  const [started, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  vi.spyOn(standby, 'recover').mockImplementationOnce(() => {
    started.resolve();
    return resumed.promise;
  });
  const early = standby.handle('{"atLeast":1e15}');
  await started.promise;
  await record('paid');
  const late = standby.handle('{"atLeast":2}');
  resumed.resolve();
  await early;
  expect(log.readState(await late).head.number).toBe(2);
});
