/** Tests the lock that processes on one machine share through a directory. */

import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import {
  cpSync,
  existsSync,
  lstatSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { bundled } from '../../../../../scripts/bundled.ts';
import { type LockStep, ProcessLock } from './process-lock.ts';

const HEAD = `
const { readdirSync, readFileSync, writeFileSync } = await import('node:fs');
const { setImmediate: turn, setTimeout: pause } = await import('node:timers/promises');
const { ProcessLock } = await import(${JSON.stringify(bundled('packages/holdfast/src/base/node/process-lock.ts'))});
const [, directory, at, other] = process.argv;
`;
/**
 * A program that repeatedly increments a number in a file, and yields between each read and write.
 */
const COUNT = `${HEAD}
const file = directory + '/count';
const lock = at === 'locked' ? new ProcessLock(directory) : { run: (work) => work() };
// All begin at once.
writeFileSync(directory + '/ready-' + other, '');
while (readdirSync(directory).filter((name) => name.startsWith('ready')).length < 4) await pause(1);
for (let i = 0; i < 80; i++) {
  await lock.run(async () => {
    const count = Number(readFileSync(file, 'utf8'));
    await turn();
    writeFileSync(file, String(count + 1));
  });
  await turn();
}
`;
/**
 * A program that takes the lock once, sends itself a signal at the given step, and reports when it
 * holds the lock.
 */
const SIGNAL = `${HEAD}
let sent = 0;
const onStep = (step) => step === at && sent++ === 0 && process.kill(process.pid, other);
await new ProcessLock(directory, { onStep }).run(() => writeFileSync(directory + '/held', ''));
`;

let directory: string;
const children: ChildProcess[] = [];

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-process-lock-'));
});

afterEach(() => {
  for (const child of children.splice(0)) child.kill('SIGKILL');
  rmSync(directory, { recursive: true, force: true });
});

function run(program: string, args: readonly string[], prefix: readonly string[] = []) {
  const [command = '', ...rest] = [
    ...prefix,
    ...[process.execPath, '--input-type=module', '--eval', program],
  ];
  const child = spawn(command, [...rest, directory, ...args], {
    stdio: ['ignore', 'inherit', 'inherit'],
  });
  children.push(child);
  return { child, ended: once(child, 'exit') };
}

async function isStopped(child: ChildProcess): Promise<void> {
  const state = (): string | undefined =>
    readFileSync(`/proc/${child.pid}/stat`, 'utf8').split(') ')[1]?.[0];
  while (state() !== 'T') await pause(10);
}

const lockFiles = (): string[] => readdirSync(directory).filter((name) => name.startsWith('lock'));

async function count(how: string, prefix: readonly string[] = []): Promise<number> {
  writeFileSync(join(directory, 'count'), '0');
  const all = [0, 1, 2, 3].map((i) => run(COUNT, [how, String(i)], prefix).ended);
  for (const [code] of await Promise.all(all)) expect(code).toBe(0);
  for (const i of [0, 1, 2, 3]) rmSync(join(directory, `ready-${i}`));
  return Number(readFileSync(join(directory, 'count'), 'utf8'));
}

describe('a lock between processes', () => {
  test('prevents the lost updates that four processes cause without it', async () => {
    expect(await count('locked')).toBe(320);
    // Concurrent writes can also corrupt the file so that the number ends up too large.
    expect(await count('free')).not.toBe(320);
  }, 60_000);

  test.skipIf(process.getuid?.() !== 0)(
    'is exclusive across processes in different containers',
    async () => {
      expect(await count('locked', ['unshare', '--net', '--pid', '--fork', '--mount-proc'])).toBe(
        320,
      );
    },
    60_000,
  );

  test('is freed and cleaned up immediately when its process is killed at any step', async () => {
    const steps: LockStep[] = ['listening', 'linked', 'verified', 'held', 'released'];
    for (const step of steps) {
      const [, signal] = await run(SIGNAL, [step, 'SIGKILL']).ended;
      expect(signal).toBe('SIGKILL');
      const lock = new ProcessLock(directory);
      await lock.run(() => {}, AbortSignal.timeout(10_000));
      await lock.close();
      expect(lockFiles()).toHaveLength(2);
    }
  }, 60_000);

  test("stays held while the holder's process is stopped", async () => {
    for (const step of ['linked', 'verified', 'held']) {
      const { child, ended } = run(SIGNAL, [step, 'SIGSTOP']);
      await isStopped(child);
      const lock = new ProcessLock(directory);
      await expect(lock.run(() => {}, AbortSignal.timeout(200))).rejects.toThrow('timeout');
      const got = lock.run(() => existsSync(join(directory, 'held')));
      child.kill('SIGCONT');
      expect(await got).toBe(true);
      await ended;
      await lock.close();
      rmSync(join(directory, 'held'));
    }
  }, 60_000);

  test("can't be stolen by a process that saw it free and was then paused", async () => {
    const first = new ProcessLock(directory);
    await first.run(() => {});
    await first.close();
    const { child, ended } = run(SIGNAL, ['listening', 'SIGSTOP']);
    await isStopped(child);
    for (let i = 0; i < 3; i++) {
      const later = new ProcessLock(directory);
      await later.run(() => {});
      await later.close();
    }
    await first.run(async () => {
      child.kill('SIGCONT');
      await pause(300);
      expect(existsSync(join(directory, 'held'))).toBe(false);
    });
    await ended;
    expect(existsSync(join(directory, 'held'))).toBe(true);
  }, 60_000);

  test('alternates between two processes that both want it', async () => {
    const turns = { a: 0, b: 0 };
    const use = async (name: 'a' | 'b'): Promise<void> => {
      const lock = new ProcessLock(directory);
      for (; turns.a + turns.b < 100; turns[name]++) await lock.run(() => pause(1));
      await lock.close();
    };
    await Promise.all([use('a'), use('b')]);
    expect(Math.min(turns.a, turns.b)).toBeGreaterThan(30);
  });

  test('reaches a waiter even if its holder keeps retaking it in a tight loop', async () => {
    const [busy, other] = [new ProcessLock(directory), new ProcessLock(directory)];
    let isDone = false;
    await busy.run(() => {});
    const wanted = other.run(() => {
      isDone = true;
    });
    for (let i = 0; i < 1_000_000 && !isDone; i++) await busy.run(() => {});
    expect(isDone).toBe(true);
    await wanted;
    for (const each of [busy, other]) await each.close();
  });

  test('is free when its process exits normally, whatever it was doing', async () => {
    for (const work of ['process.exit()', 'new Promise(() => {})']) {
      const [code] = await run(`${HEAD} new ProcessLock(directory).run(() => ${work});`, []).ended;
      expect(code).toBe(0);
      const lock = new ProcessLock(directory);
      await lock.run(() => {}, AbortSignal.timeout(10_000));
      await lock.close();
    }
  }, 20_000);

  test('is released before its caller resumes, in case the caller blocks the event loop', async () => {
    const file = join(directory, 'taken');
    const taken = (): boolean => existsSync(file);
    const take = `${HEAD}
      writeFileSync(at + '-wanted', '');
      await new ProcessLock(directory).run(() => writeFileSync(at, ''));`;
    const lock = new ProcessLock(directory);
    // The other process requests the lock while this process holds it.
    const { ended } = await lock.run(async () => {
      const other = run(take, [file]);
      while (!existsSync(`${file}-wanted`)) await pause(10);
      await pause(100);
      return other;
    });
    // Busy-wait, so that the event loop stays blocked.
    const endMs = Date.now() + 10_000;
    while (!taken() && Date.now() < endMs);
    expect(taken()).toBe(true);
    await ended;
    // This time, the other process requests the lock after it was released.
    await lock.run(() => rmSync(file));
    const args = ['--input-type=module', '--eval', take, directory, file];
    spawnSync(process.execPath, args, { timeout: 10_000 });
    expect(taken()).toBe(true);
  }, 60_000);

  test("doesn't accumulate files after many restarts", async () => {
    for (let i = 0; i < 100; i++) {
      const lock = new ProcessLock(directory);
      await lock.run(() => {});
      if (i % 2) await lock.close();
    }
    expect(lockFiles().length).toBeLessThan(5);
  }, 60_000);

  test('can be taken in a copy of its directory that was made while it was held', async () => {
    const lock = new ProcessLock(directory);
    const copy = mkdtempSync(join(tmpdir(), 'holdfast-process-lock-'));
    await lock.run(async () => {
      const socket = join(directory, readlinkSync(join(directory, 'lock')));
      const filter = (source: string): boolean => !lstatSync(source).isSocket();
      cpSync(directory, copy, { recursive: true, verbatimSymlinks: true, filter });
      const restored = new ProcessLock(copy);
      await restored.run(() => {}, AbortSignal.timeout(10_000));
      await restored.close();
      rmSync(socket);
      await expect(new ProcessLock(directory).run(() => {})).rejects.toThrow('was deleted');
    });
    await lock.close();
    rmSync(copy, { recursive: true });
  });
});
