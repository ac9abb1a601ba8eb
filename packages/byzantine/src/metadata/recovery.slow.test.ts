/** Tests recovery when a sequencer loses commits or a log is replaced by a successor. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { filesLine } from '#support/metadata.ts';
import { startLocalGroup } from '#support/witnesses.ts';
import { connect, type LockClient } from '../../../holdfast/src/client/client.ts';
import { generateSecretKey, parseSecretKey } from '../note.ts';
import { applyPlan } from '../signer-store.ts';
import { guardMetadata, type MetadataGuard } from './guard.ts';
import { MetadataLog, writeFilesLine } from './log.ts';
import { openSequencer } from './sequencer.ts';
import { exchangeHeads } from './witnessing.ts';

// Each test verifies thousands of signatures.
vi.setConfig({ testTimeout: 120_000 });

const secret = generateSecretKey('example.com/orders');
const down = async (): Promise<Response> => new Response('', { status: 503 });
const record = (guard: MetadataGuard, name: string, data = 'paid') =>
  guard.withLock(`orders/${name}`, (files) => files.record(name, data));
const listPaths = async (guard: MetadataGuard) => (await guard.list()).map(({ path }) => path);

async function newStore(from?: LockClient): Promise<LockClient> {
  // Use a long TTL, because in-process calls never yield to the timers that renew the session.
  const locks = await connect('memory:', { ttl: '5m' });
  onTestFinished(() => locks.close());
  const { items = [] } = (await from?.backend.records({ prefix: 'sequencer/', limit: 100 })) ?? {};
  const changes = items.map(({ key, value }) => ({ key, value }));
  if (from) await applyPlan(locks, { expect: [], changes }, (await locks.backend.status()).epoch);
  return locks;
}

async function start() {
  const group = await startLocalGroup({ lines: (own) => [filesLine(parseSecretKey(secret), own)] });
  onTestFinished(() => group[Symbol.asyncDispose]());
  const key = join(temporaryDirectory(), 'orders.key');
  writeFileSync(key, secret);
  const open = async (locks: LockClient, policy?: string, holder: 'alice' | 'bob' = 'alice') => {
    const witnesses = group.open(holder, policy);
    return await guardMetadata(await openSequencer(locks, { witnesses, key }), {
      locks,
      witnesses,
    });
  };
  /** Does what `holdfast witness sequencer continue` does. Returns the new policy. */
  const continueLog = async (): Promise<string> => {
    const log = MetadataLog.find(group.open().policy);
    const [head] = await exchangeHeads(log, group.open(), { mayHaveEnded: true });
    const line = writeFilesLine(log.draftSuccessor(head!), log.policy);
    return group.policy.replace(/^files .*/m, line);
  };
  const stop = (name: string): void => {
    group.network = (sent) => (sent.to === name ? down() : group.deliver(sent));
  };
  const store = await newStore();
  return { group, store, open, continueLog, stop, orders: await open(store) };
}

test.each([
  ['a backup', 'the same log'],
  ['a backup', 'a successor'],
  ['an empty store', 'the same log'],
  ['an empty store', 'a successor'],
])('a sequencer that starts from %s recovers every certified file into %s', async (from, log) => {
  const { group, store, open, continueLog, orders } = await start();
  for (const name of '123') await record(orders, name);
  const restored = await newStore(from === 'a backup' ? store : undefined);
  await record(orders, '4');
  await record(orders, '1', 'refunded');
  await orders.withLock('orders/2', (files) => files.delete('2'));
  const policy = log === 'a successor' ? await continueLog() : group.policy;
  await group.restart(policy);
  const next = await open(restored, policy);
  await next.verify('1', 'refunded');
  await record(next, '5');
  expect(await listPaths(next)).toEqual([...'1345']);
  expect(await listPaths(await open(restored, policy))).toEqual([...'1345']);
});

test('a running sequencer with an outdated store catches up before it serves a read or a commit', async () => {
  const { store, open, orders } = await start();
  await record(orders, '1');
  const [reading, writing] = [await open(await newStore(store)), await open(await newStore(store))];
  await record(orders, '2');
  expect(await listPaths(reading)).toEqual([...'12']);
  await record(writing, '2', 'refunded');
  await writing.verify('2', 'refunded');
});

test('a successor log recovers every file after the sequencer loses a commit that some witnesses voted for', async () => {
  const { group, open, continueLog, orders } = await start();
  await record(orders, '1');
  group.network = (sent) =>
    sent.path === '/sign-commit' && sent.to > 'b' ? down() : group.deliver(sent);
  await expect(orders.withLock('orders/2', () => {}, { waitTimeout: '2s' })).rejects.toThrow(
    'Too few',
  );
  group.network = group.deliver;
  const store = await newStore();
  const stuck = await open(store);
  await expect(stuck.withLock('orders/3', () => {}, { waitTimeout: '2s' })).rejects.toThrow(
    'Recover with "holdfast witness sequencer continue"',
  );
  const policy = await continueLog();
  await group.restart(policy);
  const next = await open(store, policy);
  await record(next, '3');
  expect(await listPaths(next)).toEqual([...'13']);
});

test.each([
  ['sends other files', (text: string) => new Response(text.replaceAll('"4 ', '"5 '))],
  ['sends nonsense', () => new Response('{"parts":[[0],7]}')],
  ['sends nothing new', () => new Response('{"parts":[]}')],
  ['never responds', () => new Promise<Response>(() => {})],
])(
  'a sequencer recovers the files from one honest witness while a Byzantine witness %s',
  async (_, lie) => {
    const { group, open, stop, orders } = await start();
    stop('d');
    for (const name of '123') await record(orders, name);
    const certified = await orders.list();
    group.network = async (sent) => {
      if (sent.path !== '/get-leaves') return await group.deliver(sent);
      if (sent.to === 'a') return await lie(await (await group.deliver(sent)).text());
      if (sent.to === 'b') return await down();
      await new Promise((resolve) => setTimeout(resolve, 20));
      return await group.deliver(sent);
    };
    expect(await (await open(await newStore())).list()).toEqual(certified);
  },
);

test("a witness that missed commits doesn't sign again until it has their metadata", async () => {
  const { group, open, stop, orders } = await start();
  await record(orders, 'old');
  stop('a');
  // Use enough files that storing their leaves takes more than one write.
  const names = Array.from({ length: 33 }, (_, i) => `${i}`);
  for (const name of names) await record(orders, name);
  await orders.withLock('orders/old', (files) => files.delete('old'));
  group.network = (sent) =>
    sent.to === 'b' || sent.path === '/put-leaves' ? down() : group.deliver(sent);
  await expect(orders.withLock('orders/0', () => {}, { waitTimeout: '2s' })).rejects.toThrow(
    'a: This witness has missed commits',
  );
  stop('b');
  await record(orders, '0', 'refunded');
  await group.restart();
  group.network = (sent) =>
    sent.to !== 'a' && sent.path === '/get-leaves' ? down() : group.deliver(sent);
  expect(await listPaths(await open(await newStore()))).toEqual(names.sort());
  // The witness stores 33 files, their 33 marks, the deleted file's mark, and its last vote.
  const { items } = await group.backends[0]!.records({ prefix: 'witness/files/', limit: 1_000 });
  expect(items).toHaveLength(33 + 33 + 1 + 1);
});

test('a witness that missed commits catches up even if new commits arrive during every transfer', async () => {
  const { group, stop, orders } = await start();
  stop('d');
  for (let i = 0; i < 20; i++) await record(orders, `${i}`);
  let hasSigned = false;
  let commit = Promise.withResolvers<void>();
  group.network = async (sent) => {
    if (sent.to === 'd' && sent.path === '/put-leaves') await commit.promise;
    const response = await group.deliver(sent);
    hasSigned ||= sent.to === 'd' && sent.path === '/sign-commit' && response.ok;
    return response;
  };
  for (let i = 0; i < 12 && !hasSigned; i++) {
    await record(orders, `new-${i}`);
    commit.resolve();
    commit = Promise.withResolvers<void>();
  }
  expect(hasSigned).toBe(true);
});

test.each(['its own store', 'a backup', 'an empty store'])(
  'rejects a successor that omits an acknowledged commit, with a sequencer on %s',
  async (from) => {
    const { group, store, open, continueLog, stop, orders } = await start();
    await record(orders, '1', 'unpaid');
    const early = await continueLog();
    const other = await newStore(from === 'a backup' ? store : undefined);
    stop('d');
    await record(orders, '1', 'paid');
    await group.restart(early);
    group.network = group.deliver;
    const used = from === 'its own store' ? store : other;
    const write = (guard: MetadataGuard) =>
      guard.withLock('orders/2', () => {}, { waitTimeout: '2s' });
    const read = (guard: MetadataGuard) => guard.verify('1', 'unpaid');
    for (const use of [write, read])
      await expect(open(used, early).then(use)).rejects.toThrow('leaves out commit 4');
    const policy = await continueLog();
    await group.restart(policy);
    // Witness d may have voted for the rejected successor. Stop a, so that d has to sign this one.
    stop('a');
    const next = await open(used, policy);
    await record(next, '2');
    await next.verify('1', 'paid');
  },
);

test("a witness can join a successor log even if it stored a commit that the successor doesn't include", async () => {
  const { group, open, continueLog, stop, orders } = await start();
  await record(orders, '1');
  const policy = await continueLog();
  group.network = (sent) =>
    sent.path === '/put-leaves' || (sent.path === '/head' && sent.to !== 'a')
      ? down()
      : group.deliver(sent);
  await expect(orders.withLock('orders/2', () => {}, { waitTimeout: '2s' })).rejects.toThrow(
    'Too few',
  );
  await group.restart(policy);
  group.network = group.deliver;
  const next = await open(await newStore(), policy);
  await record(next, '3');
  stop('b');
  await record(next, '4');
  expect(await listPaths(next)).toEqual([...'134']);
});

test('a sequencer restored from a backup drops an old proposal whose holder has since been revoked', async () => {
  const { group, store, open, orders } = await start();
  let backup: Promise<LockClient> | undefined;
  group.network = async (sent) => {
    if (sent.path === '/sign-commit') backup ??= newStore(store);
    await backup;
    return await group.deliver(sent);
  };
  for (const name of '12') await record(orders, name);
  const policy = group.policy.replace(/^holder alice.*\n/m, '');
  await group.restart(policy);
  const next = await open(await backup!, policy, 'bob');
  await record(next, '3');
  expect(await listPaths(next)).toEqual([...'123']);
});

test.each(['/head', '/get-leaves'])(
  "a successor log's new sequencer is unavailable while witnesses don't respond to %s",
  async (path) => {
    const { group, open, continueLog, orders } = await start();
    await record(orders, '1');
    const [policy, store] = [await continueLog(), await newStore()];
    await group.restart(policy);
    group.network = (sent) => (sent.path === path ? down() : group.deliver(sent));
    await expect(open(store, policy)).rejects.toMatchObject({ code: 'unavailable' });
    group.network = group.deliver;
    await (await open(store, policy)).verify('1', 'paid');
  },
);

test("a witness rejects a request for file metadata that isn't signed with the log's key", async () => {
  const { group, orders } = await start();
  await record(orders, '1');
  const log = MetadataLog.find(group.open().policy);
  const [head] = await exchangeHeads(log, group.open());
  const body = `\n${JSON.stringify({ origin: log.origin, root: head!.root, gaps: [''] })}`;
  expect((await group.deliver({ to: 'a', path: '/get-leaves', body })).status).toBe(403);
});

test("a replaced log isn't accepted as current, even if the witnesses' old policy is restored", async () => {
  const { group, store, open, continueLog, orders } = await start();
  await record(orders, '42', 'unpaid');
  const policy = await continueLog();
  // Control: the log is current until the witnesses have the new policy.
  await orders.verify('42', 'unpaid');
  await group.restart(policy);
  await record(await open(await newStore(store), policy), '42', 'paid');
  const ended = { code: 'invalid-proof', message: expect.stringContaining('has been replaced') };
  await expect(orders.verify('42', 'unpaid')).rejects.toMatchObject(ended);
  expect(await continueLog()).toBe(policy);
  await group.restart();
  await expect(orders.verify('42', 'unpaid')).rejects.toMatchObject(ended);
  await expect(orders.withLock('orders/42', () => {}, { waitTimeout: '2s' })).rejects.toThrow(
    'has been replaced',
  );
  // The attacker adds `mayHaveEnded` to each request, as `sequencer continue` does. That fails
  // because the witnesses sign the request that they received.
  group.network = (sent) =>
    group.deliver({
      ...sent,
      body: JSON.stringify({ ...JSON.parse(sent.body), mayHaveEnded: true }),
    });
  await expect(orders.verify('42', 'unpaid', { waitTimeout: '2s' })).rejects.toThrow(
    "isn't signed",
  );
});
