/** Tests what happens to a killed process's locks on `file:`, using a TTL longer than the test. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync } from 'node:fs';
import { mkdir, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { eventually } from '#support/waiting.ts';
import { bundled } from '../../../../../scripts/bundled.ts';
import { sleep } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { connect, type LockClient } from '../../client/client.ts';
import { mayHaveChildren } from './processes.ts';

const CLIENT = JSON.stringify(bundled('packages/holdfast/src/client/client.ts'));
const TTL = '5m';

async function directory(): Promise<string> {
  const path = await mkdtemp(join(tmpdir(), 'holdfast-killed-'));
  // Processes that are being killed may still write.
  onTestFinished(() => rm(path, { recursive: true, force: true, maxRetries: 5 }));
  return path;
}

async function open(path: string): Promise<LockClient> {
  const client = await connect(`file:${path}`, { ttl: TTL });
  onTestFinished(() => client.close());
  return client;
}

/** Starts a process that runs the code `before`, acquires "a", and runs the code `more`. `said` is its output. */
async function holder(
  path: string,
  { before = '', more = '', ttl = TTL } = {},
): Promise<{ child: ChildProcess; said: string }> {
  const program = `
    const { connect } = await import(${CLIENT});
    const { spawn } = await import('node:child_process');
    const locks = await connect(${JSON.stringify(`file:${path}`)}, { ttl: '${ttl}' });
    ${before}
    await locks.acquire('a');
    ${more}
    console.log('holds');
  `;
  const args = ['--input-type=module', '--eval', program];
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] });
  onTestFinished(() => void child.kill('SIGKILL'));
  let said = '';
  for await (const chunk of child.stdout) {
    said += chunk;
    if (said.includes('holds')) break;
  }
  return { child, said };
}

async function kill(child: ChildProcess): Promise<void> {
  child.kill('SIGKILL');
  await once(child, 'exit');
}

it("a killed process's lock is immediately available to a new process or to a waiter", async () => {
  const path = await directory();
  const first = await holder(path);
  await kill(first.child);
  const next = await open(path);
  const grant = await next.acquire('a', { waitTimeout: '10s' });
  await grant.release();
  const second = await holder(path);
  const waiting = next.acquire('a', { waitTimeout: '20s' });
  await kill(second.child);
  await (await waiting).release();
});

it('a lock is freed immediately if its holder is killed right after acquiring it', async () => {
  const path = await directory();
  const { child } = await holder(path, { more: 'process.kill(process.pid, "SIGKILL");' });
  expect(child.signalCode ?? (await once(child, 'exit'))[1]).toBe('SIGKILL');
  const grant = await (await open(path)).acquire('a', { waitTimeout: '10s' });
  await grant.release();
});

const START = `console.log(spawn('sleep', ['600'], { detached: true, stdio: 'ignore' }).pid);`;

/** Parses the pid of a holder's child from the holder's output, and kills that child after the test. */
function childOf(said: string): number {
  const pid = Number.parseInt(said, 10);
  onTestFinished(() => {
    try {
      process.kill(pid, 'SIGKILL');
    } catch {
      // The child has already exited.
    }
  });
  return pid;
}

it.runIf(process.platform === 'linux').for([
  ['before', 'started before it had a lock'],
  ['more', 'started later'],
] as const)("a killed process's lock stays held while its child is running, $1", async ([when]) => {
  const path = await directory();
  const { child, said } = await holder(path, { [when]: START });
  const pid = childOf(said);
  await kill(child);
  const next = await open(path);
  await expect(next.acquire('a', { waitTimeout: 1_500 })).rejects.toMatchObject({
    code: 'not-acquired',
  });
  process.kill(pid, 'SIGKILL');
  const grant = await next.acquire('a', { waitTimeout: '10s' });
  await grant.release();
});

it("a killed process's lock is freed after the TTL, even if its child is still running", async () => {
  const path = await directory();
  const { child, said } = await holder(path, { more: START, ttl: '2s' });
  const pid = childOf(said);
  await kill(child);
  const grant = await (await open(path)).acquire('a', { waitTimeout: '30s' });
  // This throws if the child has exited.
  process.kill(pid, 0);
  await grant.release();
});

it('removes the socket of a dead process that had no session', async () => {
  const path = await directory();
  await (await open(path)).acquire('a');
  const left = join(path, 'process-00');
  // Connecting to a regular file fails the same way as connecting to a dead process's socket.
  await writeFile(left, '');
  await eventually(() => !existsSync(left), 'the socket to be removed');
  expect(readdirSync(path).filter((name) => name.startsWith('process-'))).toHaveLength(1);
});

/** Adds another user's process to a fake `/proc` directory. */
async function addForeign(proc: string, pid: number, stat: string): Promise<void> {
  // Root can read any file, so we make `environ` a directory to make reading it fail.
  await mkdir(join(proc, `${pid}`, 'environ'), { recursive: true });
  await writeFile(join(proc, `${pid}`, 'stat'), `${pid} (a (b) c) ${stat}`);
}

function statOf(startTicks: number, { state = 'S', flags = 0x400000, parent = 1 } = {}): string {
  return `${state} ${parent} 1 1 0 -1 ${flags} 0 0 0 0 0 0 0 0 20 0 1 0 ${startTicks} 0 0`;
}

it("a process with an unreadable environment may be a dead holder's child, unless it started before the holder", async () => {
  const proc = await directory();
  const holder = 'process-1.sock pid:[1] 500';
  await mkdir(join(proc, 'self', 'ns'), { recursive: true });
  await symlink('pid:[1]', join(proc, 'self', 'ns', 'pid'));
  expect(await mayHaveChildren(holder, proc)).toBe(true);
  await addForeign(proc, 1, statOf(0));
  await addForeign(proc, 20, statOf(499));
  await addForeign(proc, 21, statOf(600, { flags: 0x4208060 }));
  await addForeign(proc, 22, statOf(600, { state: 'Z' }));
  expect(await mayHaveChildren(holder, proc)).toBe(false);
  await addForeign(proc, 23, statOf(600));
  expect(await mayHaveChildren(holder, proc)).toBe(true);
});

it("an orphaned process may be a dead holder's child, but a process with an unrelated parent can't be", async () => {
  const proc = await directory();
  const withoutAncestors = 'process-1.sock pid:[1] 500';
  const identity = `${withoutAncestors} 30 1`;
  await mkdir(join(proc, 'self', 'ns'), { recursive: true });
  await symlink('pid:[1]', join(proc, 'self', 'ns', 'pid'));
  await addForeign(proc, 1, statOf(0, { parent: 0 }));
  await addForeign(proc, 20, statOf(100));
  await addForeign(proc, 30, statOf(100));
  await addForeign(proc, 40, statOf(600, { parent: 20 }));
  await addForeign(proc, 41, statOf(700, { parent: 40 }));
  expect(await mayHaveChildren(identity, proc)).toBe(false);
  expect(await mayHaveChildren(withoutAncestors, proc)).toBe(true);
  await addForeign(proc, 42, statOf(600, { parent: 30 }));
  expect(await mayHaveChildren(identity, proc)).toBe(true);
});

it('an owned lock is free after its TTL, even if no process has used the store since', async () => {
  const path = await directory();
  const first = await connect(path);
  await first.ownedLocks.acquire('short', { owner: 'ann', ttl: '1s' });
  await first.ownedLocks.acquire('long', { owner: 'ann', ttl: '5m' });
  await first.close();
  await sleep(systemClock, 1_050);
  await using second = await connect(path);
  expect(await second.tryAcquire('short')).toBeDefined();
  expect(await second.tryAcquire('long')).toBeUndefined();
});

it('a cooldown keeps counting down while the store is closed', async () => {
  const path = await directory();
  const begins = async (): Promise<boolean> => {
    await using locks = await connect(path);
    return await locks.cooldown('a', '1s');
  };
  expect(await begins()).toBe(true);
  await sleep(systemClock, 1_500);
  expect(await begins()).toBe(true);
});
