/**
 * Tests the claims in docs/production and docs/reference/limits.md that aren't covered elsewhere.
 */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createConnection, createServer } from 'node:net';
import { tmpdir, totalmem } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { pipeline } from 'node:stream';
import { setImmediate as nextTurn } from 'node:timers/promises';
import pg from 'pg';
import { beforeEach, describe, expect, it, onTestFinished, test, vi } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { startEtcd } from '#support/servers/etcd.ts';
import { postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { ManualClock } from '../../packages/holdfast/src/base/clock.ts';
import { seededRandom } from '../../packages/holdfast/src/base/random.ts';
import {
  connect,
  type LockClient,
  type LockClientOptions,
} from '../../packages/holdfast/src/client/client.ts';
import { guardFiles } from '../../packages/holdfast/src/guard/file/index.ts';
import { defaultQuotaBytes } from '../../packages/holdfast/src/storage/quota.ts';
import {
  delay,
  dropRequest,
  faultyBackend,
  onMethod,
  openMemoryBackend,
} from '../../packages/holdfast/src/testing/index.ts';
import { bundled } from '../../scripts/bundled.ts';

let directory: string;
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-production-'));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
});
async function connected(url: string, options: LockClientOptions = {}): Promise<LockClient> {
  const client = await connect(url, { ttl: '5m', ...options });
  onTestFinished(() => client.close());
  return client;
}

interface HolderOptions {
  readonly ttl?: string;
  /** Code that declares `locks`. By default, it calls `connect`. */
  readonly opening?: string;
  /** Code that runs before the program acquires the lock. */
  readonly before?: string;
  /** The command that runs the program. */
  readonly command?: readonly string[];
  /** Set this to `pipe` to read the program's warnings from `child.stderr`. */
  readonly stderr?: 'inherit' | 'pipe';
}

/** Starts a process that holds the lock "a". */
async function holder(url: string, options: HolderOptions = {}): Promise<ChildProcess> {
  const { ttl = '5m', before = '', command = [], stderr = 'inherit' } = options;
  const connecting = `
    const { connect } = await import(${JSON.stringify(bundled('packages/holdfast/src/client/client.ts'))});
    const locks = await connect(${JSON.stringify(url)}, { ttl: '${ttl}' });`;
  const program = `
    ${options.opening ?? connecting}
    ${before}
    await locks.acquire('a');
    console.log('holds');
    setInterval(() => {}, 1_000);`;
  const node = [process.execPath, '--input-type=module', '--eval', program];
  const [first = '', ...rest] = [...command, ...node];
  const child = spawn(first, rest, { stdio: ['ignore', 'pipe', stderr] });
  onTestFinished(() => void child.kill('SIGKILL'));
  await once(createInterface({ input: child.stdout! }), 'line');
  return child;
}

const hasEtcd = installed('etcd');

/** Starts a single etcd member, which stops when the test finishes. */
async function startMember() {
  let member = await startEtcd();
  onTestFinished(() => member.stop());
  const { port } = member;
  const crashAndRestart = async (): Promise<void> => {
    await member.kill();
    member = await member.restart();
  };
  return { url: `etcd://127.0.0.1:${port}`, port, crashAndRestart };
}

describe.skipIf(!hasEtcd)('an outage that is shorter than the TTL', () => {
  it("doesn't affect a holder, and waiters keep their places", async () => {
    const { url, crashAndRestart } = await startMember();
    const [locks, second, third] = [
      await connected(url),
      await connected(url),
      await connected(url),
    ];
    const grant = await locks.acquire('a');
    const order: string[] = [];
    const wait = async (client: LockClient, name: string): Promise<void> => {
      const next = await client.acquire('a');
      order.push(name);
      await next.release();
    };
    const waiting = wait(second, 'second');
    await expect
      .poll(async () => (await locks.inspect('a')).waiters.length, { timeout: 20_000 })
      .toBe(1);
    await crashAndRestart();
    const late = wait(third, 'third');
    await expect
      .poll(async () => (await locks.inspect('a')).waiters.length, { timeout: 20_000 })
      .toBe(2);
    grant.ensureHeld();
    await locks.transact((at) => at.require(grant));
    expect(order).toEqual([]);
    await grant.release();
    await Promise.all([waiting, late]);
    expect(order).toEqual(['second', 'third']);
  });
});

test.skipIf(!hasEtcd)('a client connects to etcd through a Unix socket', async () => {
  const { port } = await startMember();
  const path = join(directory, 'locks.sock');
  const relay = createServer((socket) => {
    pipeline(socket, createConnection(port, '127.0.0.1'), socket, () => {});
  });
  await once(relay.listen(path), 'listening');
  onTestFinished(() => void relay.close());
  const locks = await connected(`etcd+unix:${path}`);
  expect(await locks.withLock('a', ({ held }) => held)).toBe(true);
});

test.skipIf(!hasEtcd)(
  'a process that starts before its server connects once the server is up',
  async () => {
    const server = await startMember();
    const proxy = await startProxy(server.port);
    onTestFinished(() => proxy.close());
    proxy.target = undefined;
    const url = `etcd://user:secret@127.0.0.1:${proxy.port}`;
    const backend = { callTimeout: 100 };
    const refused = connect(url, { backend });
    await expect(refused).rejects.toThrow(`Can't connect to etcd://127.0.0.1:${proxy.port}: `);
    const connecting = connected(url, { backend, waitTimeout: '1m' });
    await Promise.race([connecting, new Promise((resolve) => setTimeout(resolve, 500))]);
    proxy.target = server.port;
    await (await connecting).acquire('a');
  },
);

test.skipIf(!hasEtcd)(
  'a program without a logger prints warnings about a long wait and a replaced cluster',
  async () => {
    const proxy = await startProxy((await startMember()).port);
    onTestFinished(() => proxy.close());
    // Only a process's first long wait causes a warning, so the program needs its own process.
    const child = await holder(`etcd://127.0.0.1:${proxy.port}`, {
      ttl: '3s',
      before: `
        locks.schedule('s', '* * * * * *', () => {});
        await locks.acquire('b');
        locks.acquire('b').catch(() => {});`,
      stderr: 'pipe',
    });
    let warnings = '';
    child.stderr!.setEncoding('utf8').on('data', (text) => (warnings += text));
    await expect.poll(() => warnings, { timeout: 20_000 }).toContain('To see every long wait');

    proxy.target = (await startMember()).port;
    proxy.cut();
    await expect
      .poll(() => warnings, { timeout: 30_000 })
      .toContain('A different cluster is responding');
  },
);

test.each(['refusing', 'silent'] as const)(
  'an outage of half the TTL never loses a lock, no matter when it starts (%s)',
  async (outage) => {
    const clock = new ManualClock();
    const advance = async (ms: number): Promise<void> => {
      for (let at = 0; at < ms; at += 20) {
        clock.advance(20);
        await nextTurn();
      }
    };
    /**
     * Returns whether a holder survives an outage. A command is terminated a fifth of the TTL
     * before its deadline.
     */
    const survives = async (
      startMs: number,
      outageMs: number,
      isCommand = false,
    ): Promise<boolean> => {
      const random = seededRandom(startMs);
      const backend = faultyBackend(openMemoryBackend({ clock, random }), { clock });
      const locks = await connect(backend, { clock, random, drift: isCommand ? 0.1 : undefined });
      const grant = await locks.acquire('a');
      if (isCommand) grant.session.renewOften();
      let leastMs = Number.POSITIVE_INFINITY;
      grant.session.onRenewal(({ leftMs }) => (leastMs = Math.min(leastMs, leftMs)));
      await advance(startMs);
      const fault = backend.inject(
        onMethod('renew', outage === 'silent' ? delay(1e9) : dropRequest()),
      );
      await advance(outageMs);
      fault.uninstall();
      await advance(10_000);
      const { held } = grant;
      await locks.close();
      await backend.close();
      return held && (!isCommand || leastMs > 2_000);
    };
    for (let startMs = 2_000; startMs <= 3_000; startMs += 100) {
      expect([startMs, await survives(startMs, 5_000, true)]).toEqual([startMs, true]);
    }
    for (let startMs = 2_000; startMs <= 6_000; startMs += 200) {
      expect([startMs, await survives(startMs, 5_000)]).toEqual([startMs, true]);
    }
    expect(await survives(2_000, 10_000)).toBe(false);
  },
);

describe.skipIf(!hasEtcd)('a process that gets a signal', () => {
  it.each(['SIGINT', 'SIGTERM'] as const)(
    'releases its locks by closing its client, as documented (%s)',
    async (signal) => {
      const page = readFileSync('docs/production/shutdown.md', 'utf8');
      // The holder never releases its lock, so the drain runs until it times out. We shorten that
      // timeout.
      const handler = /(for \(const \[signal.*?)```/s.exec(page)![1]!.replace('20s', '100ms');
      const { url } = await startMember();
      // Send the signal twice, because npm forwards a signal that the terminal has already sent.
      const again = `process.once('${signal}', () => process.kill(process.pid, '${signal}'));`;
      const opening = `
        const { DatabaseSync } = await import('node:sqlite');
        const { createHoldfast } = await import(${JSON.stringify(bundled('packages/holdfast/src/database/sqlite/index.ts'))});
        const open = () => new DatabaseSync(${JSON.stringify(join(directory, 'shop.db'))});
        const holdfast = await createHoldfast(open, { locks: '${url}', ttl: '5m' });
        const { locks } = holdfast;`;
      const child = await holder(url, { opening, before: handler + again });
      const next = (await connected(url)).acquire('a', { waitTimeout: '20s' });
      child.kill(signal);
      await (await next).release();
      expect(await ended(child)).toBe(signal === 'SIGINT' ? 130 : 143);
    },
  );

  it('keeps its lock until the TTL expires if it has no signal handler', async () => {
    const { url } = await startMember();
    const child = await holder(url, { ttl: '10s' });
    const client = await connected(url);
    child.kill('SIGTERM');
    await ended(child);
    expect(await client.tryAcquire('a')).toBeUndefined();
    await (await client.acquire('a', { waitTimeout: '30s' })).release();
  });
});

async function ended(child: ChildProcess): Promise<number | null> {
  if (child.exitCode === null && child.signalCode === null) await once(child, 'exit');
  return child.exitCode;
}

const mayUnshare = process.getuid?.() === 0 && installed('unshare');

describe.skipIf(!mayUnshare)('containers that share a directory (needs root)', () => {
  it('share its locks, and take over from each other', async () => {
    const url = `file:${join(directory, 'data')}`;
    const command = ['unshare', '--pid', '--net', '--fork', '--kill-child', '--mount-proc'];
    const child = await holder(url, { ttl: '4s', command });
    const client = await connected(url);
    expect(await client.tryAcquire('a')).toBeUndefined();
    child.kill('SIGKILL');
    await (await client.acquire('a', { waitTimeout: '30s' })).release();
  });
});

describe('a guard', () => {
  it('checks tokens while the backend is down', async () => {
    const locks = await connected('memory:');
    const older = await locks.acquire('a');
    const texts = [String(older)];
    await older.release();
    texts.push(String(await locks.acquire('a')));
    await locks.close();
    await using guarded = await guardFiles(directory, { lock: 'a' });
    await guarded.withFence(texts[1]!, (dir) => dir.write('f', 'new'));
    await expect(
      guarded.withFence(texts[0]!, (dir) => dir.write('f', 'late')),
    ).rejects.toMatchObject({
      code: 'stale-token',
    });
  });

  it('that was restored from a backup accepts an older holder until it sees a newer token', async () => {
    const [data, backup] = [join(directory, 'data'), join(directory, 'backup')];
    const open = () => guardFiles(data, { lock: 'a' });
    const [before, older, newer] = [1, 2, 3].map((token) => ({ lock: 'a', token }));
    const guarded = await open();
    await guarded.withFence(before!, (dir) => dir.write('f', 'saved'));
    await guarded.close();
    execFileSync('cp', ['-a', data, backup]);
    const used = await open();
    await used.withFence(newer!, (dir) => dir.write('f', 'new'));
    await expect(used.withFence(older!, (dir) => dir.write('f', 'late'))).rejects.toMatchObject({
      code: 'stale-token',
    });
    await used.close();
    rmSync(data, { recursive: true });
    execFileSync('cp', ['-a', backup, data]);
    await using restored = await open();
    await restored.withFence(older!, (dir) => dir.write('f', 'late'));
    await restored.fence(newer!);
    await expect(restored.withFence(older!, (dir) => dir.write('f', 'late'))).rejects.toMatchObject(
      {
        code: 'stale-token',
      },
    );
  });
});

const BLOCK = 'x'.repeat(50_000);

test('sizes and counts are limited as documented', async () => {
  const locks = await connect(directory);
  onTestFinished(() => locks.close());
  const long = await locks.acquire('x'.repeat(512));
  expect(long.session.ttlMs).toBe(10_000);
  const names = (count: number) => Array.from({ length: count }, (_, i) => `${i}`);
  await locks.withLock(names(32), () => {});
  await using guarded = await guardFiles(join(directory, 'g'), { lock: long.name });
  await guarded.withFence(long, (dir) => dir.write('f', ''));
  const refused = {
    'invalid-argument': [() => locks.acquire('x'.repeat(513)), () => locks.acquire(names(33))],
    'request-too-large': [
      () => locks.transact((at) => at.put('a', 'x'.repeat(2 ** 20))),
      () => locks.transact((at) => names(101).forEach((name) => void at.put(name, ''))),
    ],
  };
  for (const [code, calls] of Object.entries(refused)) {
    for (const call of calls) await expect((async () => call())()).rejects.toMatchObject({ code });
  }
});

test("a store's memory limit is half of the machine's or container's memory, up to 2 GiB", () => {
  const constrained = vi.spyOn(process, 'constrainedMemory').mockReturnValue(2 ** 28);
  onTestFinished(() => constrained.mockRestore());
  expect(defaultQuotaBytes()).toBe(2 ** 27);
  constrained.mockReturnValue(2 ** 62);
  expect(defaultQuotaBytes()).toBe(Math.min(Math.floor(totalmem() / 2), 2 ** 31));
  // Zero means that the limit is unknown.
  constrained.mockReturnValue(0);
  expect(defaultQuotaBytes()).toBe(Math.min(Math.floor(totalmem() / 2), 2 ** 31));
});

test.skipIf(!installed(...postgresCommands))(
  'a client never opens more than 2 connections to PostgreSQL',
  async () => {
    const server = await startPostgres();
    onTestFinished(() => server.stop());
    const observer = new pg.Client({ connectionString: server.url });
    await observer.connect();
    onTestFinished(() => observer.end());
    const lockClient = await connected(server.url);
    let most = 0;
    const count = async (): Promise<void> => {
      const { rows } = await observer.query(
        `select count(*) from pg_stat_activity
         where backend_type = 'client backend' and pid <> pg_backend_pid()`,
      );
      most = Math.max(most, Number(rows[0].count));
    };
    const locks = Array.from({ length: 40 }, (_, i) => lockClient.withLock(`${i % 20}`, count));
    await Promise.all(locks);
    expect(most).toBeGreaterThan(0);
    expect(most).toBeLessThanOrEqual(2);
  },
);

test("a full store doesn't grant new locks or revoke existing ones", async () => {
  const clock = new ManualClock();
  const locks = await connect(directory, { clock, ttl: '1s', backend: { quotaBytes: 2_000_000 } });
  onTestFinished(() => locks.close());
  const grant = await locks.acquire('a');
  const fill = async (): Promise<void> => {
    for (let i = 0; ; i++) await locks.transact((at) => at.put(`${i}`, BLOCK));
  };
  await expect(fill()).rejects.toMatchObject({ code: 'no-space' });
  await expect(locks.acquire('b')).rejects.toMatchObject({ code: 'no-space' });
  // Advance the clock by three TTLs, and allow time for a renewal after each step.
  for (let ms = 0; ms < 3_000; ms += 50) {
    clock.advance(50);
    await locks.inspect('a');
  }
  grant.ensureHeld();
  await grant.release();
  expect((await locks.inspect('a')).holders).toEqual([]);
});
