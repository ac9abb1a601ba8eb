/**
 * Runs the README's program on MariaDB, MySQL, and MongoDB, with no `locks` option, default settings,
 * and an unprivileged user.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { portQuickStart, QUICK_START_PACKAGES, readActivity } from '#support/quick-start.ts';
import { replaceOnce } from '#support/replace-once.ts';
import {
  type LockDatabase,
  listProducts,
  startLockDatabase,
} from '#support/servers/lock-databases.ts';
import { TTL_MS_DEFAULT } from '../../packages/holdfast/src/client/session/sessions.ts';
import { installPacked } from '../../scripts/packed.mjs';

/**
 * On SIGUSR2, the leader freezes between two transactions, and writes again as soon as it wakes up.
 * A serialized grant can't tell that it has expired, so only the database can reject that write.
 */
const FREEZE = `
    if (shouldFreeze) {
      shouldFreeze = false;
      const grant = String(leadership);
      console.log('Freezing');
      process.kill(process.pid, 'SIGSTOP');
      const late = holdfast.withFence(grant, (tx) => record(tx, 'late', token), { lock: 'poller' });
      console.log('Stale write:', await late.then(() => 'accepted', (error) => error.code));
    }
    await sleep(1000);`;
const ON_SIGNAL =
  "let shouldFreeze = false; process.on('SIGUSR2', () => { shouldFreeze = true; });";

function startProgram(cwd: string, DATABASE_URL: string) {
  const child = spawn(process.execPath, ['app.mjs'], { cwd, env: { DATABASE_URL } });
  const exit = once(child, 'exit');
  onTestFinished(async () => void (child.kill('SIGKILL') && (await exit)));
  let output = '';
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (data) => (output += data));
  const printed = (text: string) => expect.poll(() => output, { timeout: 30_000 }).toContain(text);
  return { child, printed };
}

for (const { product, isSkipped } of listProducts()) {
  describe.skipIf(isSkipped)(`the README's program on ${product}`, () => {
    let database: LockDatabase;
    beforeAll(async () => {
      database = await startLockDatabase(product);
    }, 300_000);
    afterAll(() => database?.stop());

    test('replaces a frozen leader, rejects its stale write, and commits its job and each report once', async () => {
      const [cwd, url] = [temporaryDirectory(), await database.createDatabase()];
      await installPacked(cwd, QUICK_START_PACKAGES);
      const program = replaceOnce(portQuickStart(database.store), 'await sleep(1000);', FREEZE);
      writeFileSync(join(cwd, 'app.mjs'), ON_SIGNAL + program);
      const first = startProgram(cwd, url);
      await first.printed('Leading');
      const second = startProgram(cwd, url);
      await second.printed('Only one process');

      first.child.kill('SIGUSR2');
      await first.printed('Freezing');
      const frozenAtMs = performance.now();
      await second.printed('Leading');
      expect(performance.now() - frozenAtMs).toBeLessThan(TTL_MS_DEFAULT + 2_000);
      first.child.kill('SIGCONT');
      await first.printed('Stale write: stale-token');

      const valuesOf = async (wanted: string) =>
        (await readActivity(url)).filter(({ kind }) => kind === wanted).map(({ value }) => value);
      await expect
        .poll(async () => (await valuesOf('report')).length, { timeout: 30_000 })
        .toBeGreaterThan(1);
      const [reports, tokens] = [await valuesOf('report'), (await valuesOf('poll')).map(Number)];
      expect([...new Set(reports)]).toEqual(reports);
      expect(tokens).toEqual(tokens.toSorted((a, b) => a - b));
      expect(new Set(tokens).size).toBe(2);
      expect(await valuesOf('setup')).toHaveLength(2);
      expect(await valuesOf('welcome')).toEqual(['Ada']);
      expect(await valuesOf('late')).toEqual([]);
    }, 120_000);
  });
}
