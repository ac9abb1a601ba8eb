/** Follows docs/guides/witnesses.md to operate real witness processes. */
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { createConnection } from 'node:net';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { failed, printed, runCommand } from '#support/commands.ts';
import { temporaryDirectory, versions } from '#support/directory.ts';
import { accepts, freePort, installed, startDaemon } from '#support/servers/daemon.ts';
import {
  draftLease,
  startWitnesses,
  type WitnessProcess,
  type WitnessProcesses,
} from '#support/servers/witnesses.ts';
import { SOURCE_FLAGS } from '../../../scripts/source.mjs';
import { openBackend } from '../../holdfast/src/backend/open.ts';
import type { Clock } from '../../holdfast/src/base/clock.ts';
import { systemClock } from '../../holdfast/src/base/node/system.ts';
import type { Certification, Witnesses } from '../../holdfast/src/model/certification.ts';
import { writeRelease, writeRequest } from '../src/admission/messages.ts';
import { REPLACEMENT_WAIT_MS } from '../src/admission/rules.ts';
import { command } from '../src/cli/witness.ts';
import { generateSecretKey, parseSecretKey } from '../src/note.ts';

// Processes start slowly on a busy machine.
vi.setConfig({ testTimeout: 120_000, hookTimeout: 120_000 });

const run = promisify(execFile);
const witness = (...args: string[]) => runCommand(command, args);

async function certify(witnesses: Witnesses, lock: string, ttlMs = 60_000): Promise<Certification> {
  const lease = (await witnesses.certify(
    { lock, ttlMs, wait: true },
    AbortSignal.timeout(30_000),
  ))!;
  onTestFinished(() => lease.release());
  return lease;
}

async function post(
  { url }: WitnessProcess,
  body: string | Uint8Array<ArrayBuffer>,
  path = 'sign-lease',
): Promise<string> {
  const response = await fetch(`${url}/${path}`, {
    method: 'POST',
    body,
    headers: { connection: 'close' },
  });
  return `${response.status} ${await response.text()}`;
}

async function restart(member: WitnessProcess, env?: Record<string, string>): Promise<void> {
  await member.kill();
  await member.start(env);
}

async function findFourPorts(): Promise<number> {
  const first = await freePort();
  for (const i of [1, 2, 3]) if ((await freePort()) !== first + i) return await findFourPorts();
  return first;
}

test("the guide's trial commands and first program run as written", async () => {
  const page = readFileSync('docs/guides/witnesses.md', 'utf8');
  const [setup, cd, start] = /```sh\n(.*?)```/s
    .exec(page)![1]!
    .split('\n')
    .map((line) => line.split(' ').slice(1));
  const [cwd, port] = [temporaryDirectory(), await findFourPorts()];
  const { stdout } = await run(process.execPath, [MAIN, ...setup!, '--port', `${port}`], { cwd });
  expect(stdout.replaceAll('trial/', '')).toContain(start!.join(' '));
  const directory = join(cwd, ...cd!);
  await using daemon = await startDaemon({
    command: process.execPath,
    args: [MAIN, ...start!],
    port,
    directory,
    ready: () => accepts(port + 3),
  });
  const program = `process.chdir(${JSON.stringify(directory)});\n${/```ts\n(.*?)```/s.exec(page)![1]}`;
  const flags = [...SOURCE_FLAGS, '--input-type=module', '--eval', program];
  const used = await run(process.execPath, flags, {
    timeout: 60_000,
  });
  // A long token must come from the witnesses, because the `memory:` backend's tokens start at 1.
  expect(used.stdout).toMatch(/\d{13}/);
  expect(daemon.output()).toContain('3 of 4 witnesses, so the group tolerates f = 1');
});

test('the setup commands create key files that only their owner can read', async () => {
  const home = temporaryDirectory();
  const [file, store] = [join(home, 'bob.key'), join(home, 'one')];
  const made = await witness('key', file, '--name', 'bob');
  expect(await witness('key', file, '--name', 'bob')).toEqual(failed(64, 'exists'));
  expect(made).toEqual(printed(`${parseSecretKey(readFileSync(file, 'utf8')).text}\n`));
  const create = ['create', store, '--url', 'http://one', '--name'];
  expect(await witness(...create, 'o ne')).toEqual(failed(64, 'not a valid key name'));
  expect(existsSync(store)).toBe(false);
  expect((await witness(...create, 'one')).code).toBe(0);
  expect(await witness(...create, 'one', '--founder')).toEqual(failed(64, 'not empty'));
  expect(await witness('trial', home)).toEqual(failed(64, 'not empty'));
  expect([file, store].map((path) => statSync(path).mode & 0o777)).toEqual([0o600, 0o700]);
});

test("a witness won't start without its own share of the threshold key", async () => {
  await using group = await startWitnesses({ count: 1, isThreshold: true });
  const lease = await certify(group.open('alice'), 'orders');
  // The certificate holds the group's 48-byte signature and the holder's 64-byte endorsement.
  expect(Buffer.from(lease.certificate.split('.')[2]!, 'base64url')).toHaveLength(48 + 64);
  await lease.release();
  const { directory, shareFile, kill } = group.members[0]!;
  await kill();
  const { out } = await witness('deal', group.policyFile, '--save', temporaryDirectory());
  writeFileSync(group.policyFile, group.policy.replace(/^threshold .*/m, out));
  const start = ['run', directory, '--policy', group.policyFile];
  expect(await witness(...start)).toEqual(failed(64, '--share'));
  expect(await witness(...start, '--share', shareFile)).toEqual(
    failed(64, 'different threshold key'),
  );
});

test.skipIf(!installed('faketime'))(
  "a replacement witness doesn't sign until its predecessor's leases have expired",
  async () => {
    await using group = await startWitnesses();
    const [replaced, other] = [group.members[0]!, group.members[1]!];
    const ask = (holder: 'alice' | 'bob') =>
      post(replaced, draftLease(group.keys[holder], { lock: 'orders' }).request);
    const replace = async (...options: string[]): Promise<string> => {
      await replaced.kill();
      rmSync(replaced.directory, { recursive: true });
      const { out } = await witness(
        'create',
        replaced.directory,
        '--name',
        'w1',
        '--url',
        replaced.url,
        ...options,
      );
      const policy = group.policy.replace(/^witness w1 .*\n/, out);
      writeFileSync(group.policyFile, policy);
      await replaced.start();
      return policy;
    };
    expect(await ask('alice')).toMatch(/^200/);
    // Control: with `--founder`, the replacement signs a lease that conflicts with its
    // predecessor's.
    await replace('--founder');
    expect(await ask('bob')).toMatch(/^200/);

    const policy = await replace();
    expect(await ask('alice')).toMatch(/^503 This witness is new/);
    await (await certify(group.open('alice', { policy }), 'billing')).release();

    // Stop another witness, so that a quorum has to include the replacement.
    await other.kill();
    const env = {
      LD_PRELOAD: '/usr/$LIB/faketime/libfaketimeMT.so.1',
      FAKETIME: `+${REPLACEMENT_WAIT_MS / 1_000}`,
      FAKETIME_DONT_FAKE_MONOTONIC: '1',
    };
    await Promise.all(group.members.filter((one) => one !== other).map((one) => restart(one, env)));
    const clock: Clock = {
      now: () => systemClock.now(),
      uptime: () => systemClock.uptime(),
      wakeAt: (...args) => systemClock.wakeAt(...args),
      wall: () => systemClock.wall() + REPLACEMENT_WAIT_MS,
    };
    const lease = await certify(group.open('alice', { policy, clock }), 'orders');
    expect(await group.open(undefined, { policy }).verify(lease.certificate)).toMatchObject({
      lock: 'orders',
    });
    await lease.release();
  },
);

test('a revoked holder loses its lock to the next holder', async () => {
  await using group = await startWitnesses();
  const old = await certify(group.open('alice'), 'orders', 3_000);
  const policy = group.policy.replace(/^holder alice.*/m, '');
  const denied = { code: 'permission-denied' };
  await group.open().verify(old.certificate);
  await expect(group.open(undefined, { policy }).verify(old.certificate)).rejects.toMatchObject(
    denied,
  );
  writeFileSync(group.policyFile, policy);
  for (const member of group.members) await restart(member);
  // The revoked holder keeps the old policy.
  await expect(certify(group.open('alice'), 'billing')).rejects.toMatchObject(denied);
  const next = await certify(group.open('bob', { policy }), 'orders');
  expect(old.isLive).toBe(false);
  await next.release();
});

describe('one witness', () => {
  let group: WitnessProcesses;
  let member: WitnessProcess;
  beforeAll(async () => {
    group = await startWitnesses({ count: 1 });
    member = group.members[0]!;
  });
  afterAll(() => group?.stop());

  test("remembers every vote after it's killed while handling requests", async () => {
    const signed: string[] = [];
    const askUntilKilled = async (_: unknown, worker: number): Promise<void> => {
      for (let i = 0; i < 100; i++) {
        const lock = `killed/${worker}/${i}`;
        const response = await post(member, draftLease(group.keys.alice, { lock }).request);
        if (response.startsWith('200') && signed.push(lock) === 40) await member.kill();
      }
    };
    await Promise.allSettled(Array.from({ length: 8 }, askUntilKilled));
    expect(signed.length).toBeGreaterThanOrEqual(40);
    await member.start();
    for (const lock of signed) {
      expect(await post(member, draftLease(group.keys.bob, { lock }).request)).toMatch(
        /^409 alice has the lock/,
      );
    }
  });

  test('rejects malformed, oversized, and unsigned requests without storing anything', async () => {
    const { alice, bob } = group.keys;
    const held = draftLease(alice, { lock: 'held' });
    expect(await post(member, held.request)).toMatch(/^200/);
    await using store = await openBackend(member.directory);
    const before = await versions(store);
    const { request, claims } = draftLease(alice, { lock: 'free' });
    const stranger = parseSecretKey(generateSecretKey('alice'));
    const cases = [
      ['sign-lease', '', '400 This is not a signed lease request'],
      ['sign-lease', `${request}\n`, '400 This is not a signed lease request'],
      [
        'sign-lease',
        draftLease(alice, { lock: 'free', token: 0.5 }).request,
        '400 This is not a signed lease request',
      ],
      ['sign-lease', Uint8Array.of(0xff), '400 The request is not valid UTF-8'],
      ['sign-lease', 'x'.repeat(8_000_000), '413 The request is too long'],
      [
        'sign-lease',
        request.replace(/.*$/, ''),
        "403 The request wasn't signed with the holder's key",
      ],
      [
        'sign-lease',
        writeRequest({ claims, certificate: '' }, bob.secret),
        "403 The request wasn't signed with the holder's key",
      ],
      [
        'sign-lease',
        draftLease(stranger, { lock: 'free' }).request,
        '403 The policy has no "holder" line',
      ],
      ['sign-share', request, '404 This witness has no share'],
      ['release', held.request, '400 This is not a signed release'],
      [
        'release',
        writeRelease(held.request, alice.secret),
        "403 The request wasn't signed with the grant's key",
      ],
      ['add-checkpoint', 'x', '400 '],
      ['other', request, '404 Not found'],
    ] as const;
    for (const [path, body, rejection] of cases)
      expect(await post(member, body, path)).toContain(rejection);
    expect(await versions(store)).toEqual(before);
    await post(member, held.release, 'release');
    expect(await versions(store)).not.toEqual(before);
  });

  test('keeps responding when an unauthenticated client exhausts the connection limit', async () => {
    let closed = 0;
    for (let i = 0; i < 1_100; i++) {
      const socket = createConnection(member.port, '127.0.0.1');
      onTestFinished(() => void socket.destroy());
      await once(socket, 'connect');
      socket.on('error', () => {}).on('close', () => closed++);
      if (i % 2) socket.write('POST /sign-lease HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\n');
    }
    expect(await post(member, draftLease(group.keys.alice, { lock: 'crowded' }).request)).toMatch(
      /^200/,
    );
    await expect.poll(() => closed).toBeGreaterThanOrEqual(100);
  });
});
