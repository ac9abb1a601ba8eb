/** Runs `holdfast doctor` against healthy and broken installations. */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';
import { Registry } from 'prom-client';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { runCommand } from '#support/commands.ts';
import { runOnce } from '#support/schedules.ts';
import { installed } from '#support/servers/daemon.ts';
import { postgresCommands, startPgBouncer, startPostgres } from '#support/servers/postgres.ts';
import { eventually } from '#support/waiting.ts';
import { connect } from '../../client/client.ts';
import { createHoldfast } from '../../database/postgres/index.ts';
import { findingMetrics } from '../../integrations/metrics.ts';
import { EXIT } from '../exit-codes.ts';
import { checkClock } from './clock.ts';
import { checkDisk, checkFileSystem } from './directory.ts';
import { command } from './doctor.ts';
import type { Finding } from './finding.ts';
import { compareWithGuard } from './guards.ts';
import { checkPostgres } from './postgres.ts';

let home = '';
beforeEach(() => {
  home = mkdtempSync(join(tmpdir(), 'holdfast-doctor-'));
});
afterEach(() => {
  vi.restoreAllMocks();
  rmSync(home, { recursive: true, force: true });
});

async function doctor(...args: string[]): Promise<{ code: number; findings: Finding[] }> {
  const log = vi.spyOn(console, 'log').mockImplementation(() => {});
  const code = await command.run([...args, '--json']);
  const findings = JSON.parse(log.mock.calls.at(-1)![0]) as Finding[];
  log.mockRestore();
  return { code, findings };
}

const find = (findings: readonly Finding[], check: string): Finding | undefined =>
  findings.findLast((finding) => finding.check === check);

test('doctor and the metrics report a failing schedule in a namespace', async () => {
  const url = join(home, 'locks');
  await using locks = await connect(url, { namespace: 'shop/', log: () => {} });
  const registry = new Registry();
  findingMetrics(registry, locks);
  const counts = async (n: number) =>
    (await registry.metrics()).includes(`holdfast_findings{kind="failing-schedule"} ${n}`);
  expect(await counts(0)).toBe(true);
  await runOnce(locks, 'billing', () => Promise.reject(new Error('no paper')));
  await eventually(() => counts(1), 'the finding');
  const { findings } = await doctor('--url', url, '--namespace', 'shop/');
  expect(find(findings, 'failing-schedule')?.text).toContain('billing');
  await locks.close();
  expect(await registry.metrics()).toContain('holdfast_findings{kind="unread"} 1');
});

test.skipIf(!installed(...postgresCommands))(
  'the doctor names a leader that keeps failing in the default setup',
  async () => {
    await using postgres = await startPostgres();
    const pool = new pg.Pool({ connectionString: postgres.url });
    const holdfast = await createHoldfast(pool, { log: () => {} });
    const leading = holdfast.election('poller').lead(() => Promise.reject(new Error('no feed')));
    try {
      const check = async () =>
        find((await doctor('--database', postgres.url)).findings, 'failing-leader')?.text;
      await expect
        .poll(check, { timeout: 20_000, interval: 500 })
        .toMatch(/times in a row as the leader of "poller": Error: no feed/);
    } finally {
      await holdfast.close();
      await pool.end();
      await leading;
    }
  },
);

test("doctor recommends `store advance` if a guard has seen a token as high as the backend's newest", () => {
  const [known, backendId] = [[{ token: 9, backendId: 'a' }], 'a'];
  expect(compareWithGuard('x', known, { token: 10, backendId }).state).toBe('ok');
  expect(compareWithGuard('x', known, { token: 9, backendId })).toMatchObject({
    state: 'fault',
    advice: expect.stringContaining('holdfast store advance --above 9'),
  });
});

test('doctor reports a missing store as a fault', async () => {
  const { code, findings } = await doctor('--url', join(home, 'missing'));
  expect(find(findings, 'locks')).toMatchObject({ state: 'fault' });
  expect(code).toBe(EXIT.unavailable);
});

test('doctor gives advice about unsuitable clocks, disks, and file systems', () => {
  const clock = { beforeMs: 100_000, afterMs: 100_500 };
  expect(checkClock({ ...clock, serverMs: 101_000 }).state).toBe('ok');
  expect(checkClock({ ...clock, serverMs: 99_000, precisionMs: 1_000 }).state).toBe('ok');
  expect(checkClock({ ...clock, serverMs: 130_500 }).text).toContain('30 s behind');
  expect(checkClock({ ...clock, serverMs: 40_000 }).text).toContain('60 s ahead');
  expect(checkDisk('/x', 2 ** 34).state).toBe('ok');
  expect(checkDisk('/x', 2 ** 20).state).toBe('warning');
  expect(checkFileSystem('/x', 0x6969)).toMatchObject({
    state: 'fault',
    text: '/x is on NFS, which can be shared between machines',
  });
  expect(checkFileSystem('/x', 0xef53).state).toBe('ok');
});

test.skipIf(!installed(...postgresCommands, 'pgbouncer'))(
  'doctor detects a connection pooler',
  async () => {
    const server = await startPostgres();
    const bouncer = await startPgBouncer(server);
    try {
      await (await connect(server.url)).close();
      const states: unknown[] = [];
      for (const { url } of [server, bouncer]) {
        const { findings } = await doctor('--url', url);
        expect(find(findings, 'clock')?.state).toBe('ok');
        states.push(find(findings, 'pooler')?.state);
      }
      expect(states).toEqual(['ok', 'warning']);
    } finally {
      await bouncer.stop();
      await server.stop();
    }
  },
);

test.skipIf(!installed(...postgresCommands))(
  'a connection that breaks during the checks fails them without crashing the process',
  async () => {
    const server = await startPostgres();
    try {
      const { query } = pg.Client.prototype;
      vi.spyOn(pg.Client.prototype, 'query').mockImplementation(function (
        this: pg.Client,
        ...args
      ) {
        const answer = query.apply(this, args);
        this.connection.stream.destroy();
        return answer;
      });
      await expect(checkPostgres(server.url, undefined as never)).rejects.toThrow('terminated');
    } finally {
      await server.stop();
    }
  },
);

test('doctor allows two seconds of clock skew, and requires 1 GiB of free disk space', () => {
  const clock = { beforeMs: 100_000, afterMs: 100_500, precisionMs: 1_000 };
  const states = [96_999, 97_000, 102_500, 102_501].map(
    (serverMs) => checkClock({ ...clock, serverMs }).state,
  );
  expect(states).toEqual(['warning', 'ok', 'ok', 'warning']);
  expect(checkDisk('/x', 2 ** 30)).toMatchObject({ state: 'ok', text: '1.0 GiB free at /x' });
  expect(checkDisk('/x', 2 ** 30 - 1).state).toBe('warning');
});

test('without --json, doctor prints its advice after the table', async () => {
  const { out } = await runCommand(command, ['--url', join(home, 'missing')]);
  expect(out).toMatch(/^ok +version +holdfast .*\nfault +locks .*\n\nlocks: Locks can't be .*\n$/);
});

test("doctor reports a fault if a guard's token is ahead of the backend's, unless it's from another backend", () => {
  const fresh = { token: 5, backendId: 'a' };
  expect(compareWithGuard('x', [{ token: 9 }], fresh).state).toBe('fault');
  expect(compareWithGuard('x', [{ token: 9, backendId: 'b' }], { token: 5 }).state).toBe('fault');
  expect(compareWithGuard('x', [{ token: 9, backendId: 'b' }], fresh).state).toBe('warning');
});
