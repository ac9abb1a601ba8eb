/** Tests that a newer token waits for older operations in other processes. */

import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { lstatSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { bundled } from '../../../../../scripts/bundled.ts';
import { ManualClock } from '../../base/clock.ts';
import { GrantVerifier } from '../grants/grant-verifier.ts';
import { FileMarks } from '../marks/mark-store.ts';
import { RemoteOperation } from './other-processes.ts';
import { Turnstile } from './turnstile.ts';

const held = (token: number) => ({ lock: 'r', token });
/** This timeout is long enough even for a busy machine. */
const SOON = { timeout: 10_000 };

let root: string;
let marks: FileMarks;
const children: ChildProcess[] = [];
beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'holdfast-processes-'));
  marks = FileMarks.open(root);
});
afterEach(async () => {
  for (const child of children.splice(0)) {
    if (child.exitCode === null && child.kill('SIGKILL')) await once(child, 'exit');
  }
  await marks.close();
  rmSync(root, { recursive: true });
});

/**
 * Starts a process that shares the high-water marks. Its guard is named `turnstile`, and `filesMax`
 * limits its file descriptors.
 */
async function start(program: string, filesMax?: number): Promise<ChildProcess> {
  const setUp = `
    const { Turnstile } = await import('${bundled('packages/holdfast/src/guard/gate/turnstile.ts')}');
    const { FileMarks } = await import('${bundled('packages/holdfast/src/guard/marks/mark-store.ts')}');
    const marks = FileMarks.open('${root}');
    const turnstile = new Turnstile(marks);
    const held = (token) => ({ lock: 'r', token: Number(token) });
  `;
  const flags = ['--input-type=module', '--eval', setUp + program];
  const limited = ['-c', `ulimit -n ${filesMax}; exec "$0" "$@"`, process.execPath, ...flags];
  const [file, args] = filesMax ? ['sh', limited] : [process.execPath, flags];
  const child = spawn(file, args, { stdio: ['ignore', 'inherit', 'inherit', 'ipc'] });
  children.push(child);
  return child;
}

const nextMessage = async (child: ChildProcess): Promise<unknown> =>
  (await once(child, 'message'))[0];

const socketsOf = ({ pid }: ChildProcess): string[] =>
  readdirSync(join(root, 'operations')).filter((name) => name.startsWith(`${pid}-`));

/**
 * A program that starts an operation with token 33, and reports when it's aborted. Each message is
 * another token to try, and `0` finishes the operation.
 */
const HOLDER = `
  const { signal, leave } = await turnstile.enter(held(33), 'r');
  signal.addEventListener('abort', () => process.send(signal.reason.message));
  process.on('message', async (token) => {
    if (token === 0) return leave();
    const trying = turnstile.enter(held(token), 'r').then(({ leave }) => leave() ?? 'in');
    process.send(await trying.catch(({ code }) => code));
  });
  process.send('in');
`;

/**
 * A program that starts an operation with token 33, and then opens files until it runs out of
 * descriptors. The first message closes the files, and the second finishes the operation.
 */
const FULL = `
  const { closeSync, openSync } = await import('node:fs');
  const { signal, leave } = await turnstile.enter(held(33), 'r');
  signal.addEventListener('abort', () => process.send(signal.reason.message));
  // Otherwise the lock of the marks would free a file descriptor a little later.
  await marks.close();
  const files = [];
  process.once('message', () => {
    for (const file of files) closeSync(file);
    process.once('message', leave);
  });
  try {
    for (;;) files.push(openSync('/dev/null'));
  } catch {
    process.send('full');
  }
`;

/** A program that makes its process behave as if the file system didn't support hard links. */
const NO_LINKS = `
  (await import('node:fs')).default.linkSync = () => {
    throw Object.assign(new Error('operation not permitted'), { code: 'EPERM' });
  };
  (await import('node:module')).syncBuiltinESMExports();
`;

describe.runIf(process.platform === 'linux').each([
  { system: 'with hard links', setUp: '', links: 2 },
  { system: 'without hard links', setUp: NO_LINKS, links: 1 },
])("an operation's file on a file system $system", ({ setUp, links }) => {
  const listFiles = (): string[] =>
    readdirSync(join(root, 'operations')).filter((name) => name.includes('_'));

  it('makes a newer token wait, and is removed when the operation finishes', async () => {
    const other = await start(setUp + HOLDER);
    expect(await nextMessage(other)).toBe('in');
    expect(listFiles().map((name) => lstatSync(join(root, 'operations', name)).nlink)).toEqual([
      links,
    ]);
    const clock = new ManualClock();
    const newer = new Turnstile(marks, { clock }).enter(held(34), 'r');
    // A pending timer shows that the newer operation is waiting.
    await expect.poll(() => clock.pending, SOON).toBe(1);
    other.send(0);
    (await newer).leave();
    expect(listFiles()).toEqual([]);
  });

  it.each(['r', 'another lock'])(
    'is removed with its socket if its process was killed, once an operation starts on %j',
    async (lock) => {
      const other = await start(setUp + HOLDER);
      expect(await nextMessage(other)).toBe('in');
      other.kill('SIGKILL');
      await once(other, 'exit');
      (await new Turnstile(marks).enter({ lock, token: 34 }, lock)).leave();
      await expect.poll(() => [...listFiles(), ...socketsOf(other)], SOON).toEqual([]);
    },
  );
});

describe('operations in several processes', () => {
  it('finish before a newer token is accepted', async () => {
    const clock = new ManualClock();
    const turnstile = new Turnstile(marks, { clock });
    const other = await start(HOLDER);
    expect(await nextMessage(other)).toBe('in');
    const newer = turnstile.enter(held(34), 'r');
    const tryOlder = (): Promise<unknown> => {
      other.send(33);
      return nextMessage(other);
    };
    await expect.poll(tryOlder, SOON).toBe('stale-token');
    expect(clock.pending).toBe(1);
    other.send(0);
    (await newer).leave();
  });

  it('finish before a newer token is accepted, even if the high-water mark has already advanced', async () => {
    const clock = new ManualClock();
    const other = await start(HOLDER);
    expect(await nextMessage(other)).toBe('in');
    const [grant] = await new GrantVerifier('stream', {}).verify(held(34), { resource: 'r' });
    expect(await marks.raise(grant, 'reusable', 0)).toMatchObject({ accepted: true });
    const newer = new Turnstile(marks, { clock }).enter(held(34), 'r');
    // A pending timer shows that the newer operation is waiting.
    await expect.poll(() => clock.pending, SOON).toBe(1);
    other.send(0);
    (await newer).leave();
  });

  it('are aborted by a newer token, even if the high-water mark has already advanced', async () => {
    const clock = new ManualClock();
    const turnstile = new Turnstile(marks, { clock, drain: 100 });
    const other = await start(HOLDER);
    expect(await nextMessage(other)).toBe('in');
    const own = await turnstile.enter(held(33), 'r');
    const [grant] = await new GrantVerifier('stream', {}).verify(held(34), { resource: 'r' });
    await marks.raise(grant, 'reusable', 0);
    const newer = turnstile.enter(held(34), 'r');
    await expect.poll(() => clock.pending, SOON).toBe(1);
    clock.advance(100);
    expect(await nextMessage(other)).toBe(
      'Stale fencing token 33: this resource has already seen token 34 from a newer lock holder. Acquire the lock again before retrying.',
    );
    expect(own.signal.aborted).toBe(true);
    own.leave();
    other.send(0);
    (await newer).leave();
  });

  it('are aborted if a newer token has waited for them longer than `drain`', async () => {
    const clock = new ManualClock();
    const turnstile = new Turnstile(marks, { clock, drain: 100, abortTimeout: 50 });
    const other = await start(HOLDER);
    expect(await nextMessage(other)).toBe('in');
    const newer = turnstile.enter(held(34), 'r');
    newer.catch(() => {});
    await expect.poll(() => clock.pending, SOON).toBe(1);
    clock.advance(100);
    expect(await nextMessage(other)).toBe(
      'Stale fencing token 33: this resource has already seen token 34 from a newer lock holder. Acquire the lock again before retrying.',
    );
    clock.advance(50);
    const message = expect.stringContaining('with token 33 on "r" is still running');
    await expect(newer).rejects.toMatchObject({ code: 'conflict', message });
    other.kill('SIGKILL');
    (await turnstile.enter(held(34), 'r')).leave();
    await expect.poll(() => socketsOf(other), SOON).toEqual([]);
  });

  it.skipIf(process.platform === 'win32')(
    'finish before a newer token is accepted, even if their process is out of file descriptors',
    async () => {
      const clock = new ManualClock();
      const other = await start(FULL, 200);
      expect(await nextMessage(other)).toBe('full');
      const [socket] = socketsOf(other);
      const turnstile = new Turnstile(marks, { clock, drain: 100 });
      const newer = turnstile.enter(held(34), 'r');
      await expect.poll(() => clock.pending, SOON).toBe(1);
      // Connections are accepted in order, so the newer token's connection is closed before this one.
      await once(
        connect(join(root, 'operations', socket!)).on('error', () => {}),
        'close',
      );
      clock.advance(100);
      other.send('free');
      const first = Promise.race([newer.then(() => 'newer is in'), nextMessage(other)]);
      expect(await first).toBe(
        'Stale fencing token 33: this resource has already seen token 34 from a newer lock holder. Acquire the lock again before retrying.',
      );
      other.send('leave');
      (await newer).leave();
    },
    30_000,
  );

  it('wait for each other, no matter which characters are in the resource and holder names', async () => {
    const name = 'r\nended\r\u2028ended\u2029%';
    const other = await start(`
      const name = ${JSON.stringify(name)};
      await turnstile.enter({ lock: name, token: 33, holder: name }, name);
      process.on('message', () => {});
      process.send('in');
    `);
    expect(await nextMessage(other)).toBe('in');
    const turnstile = new Turnstile(marks, { drain: 10, abortTimeout: 10 });
    const tryNewer = (): Promise<string> =>
      turnstile.enter({ lock: name, token: 34 }, name).then(
        () => 'in',
        ({ message }) => message,
      );
    const stillRunning = `with token 33 on ${JSON.stringify(name)} is still running`;
    await expect.poll(tryNewer, SOON).toContain(stillRunning);
  });

  it("don't wait for a stopped process that has no operation under the same lock", async () => {
    const other = await start(HOLDER);
    expect(await nextMessage(other)).toBe('in');
    other.kill('SIGSTOP');
    const clock = new ManualClock();
    const turnstile = new Turnstile(marks, { clock });
    (await turnstile.enter({ lock: 's', token: 1 }, 's')).leave();
    const newer = turnstile.enter(held(34), 'r');
    // A pending timer shows that the newer operation is waiting.
    await expect.poll(() => clock.pending, SOON).toBe(1);
    other.kill('SIGCONT');
    other.send(0);
    (await newer).leave();
    // The other process only responds to this after its first operation has finished.
    other.send(35);
    expect(await nextMessage(other)).toBe('in');
    other.kill('SIGSTOP');
    (await turnstile.enter(held(36), 'r')).leave();
  });

  it("don't block a newer token if they finished but failed to delete their file", async () => {
    const other = await start(HOLDER);
    expect(await nextMessage(other)).toBe('in');
    const folder = join(root, 'operations');
    const [file] = readdirSync(folder).filter((name) => name.includes('_'));
    other.send(0);
    await expect.poll(() => readdirSync(folder)).not.toContain(file);
    // Recreate the file, as if deleting it had failed when the operation finished.
    writeFileSync(join(folder, file!), '');
    (await new Turnstile(marks).enter(held(34), 'r')).leave();
    expect(readdirSync(folder)).not.toContain(file);
  });

  it("can overlap if they're reads, and a writer waits for them", async () => {
    const grant = { lock: 'r', kind: 'read-write-lock', mode: 'read', token: 33 } as const;
    const other = await start(`
      await new Turnstile(marks, { kind: 'read-write-lock' }).enter(${JSON.stringify(grant)}, 'r', 'fence');
      process.on('message', () => {});
      process.send('in');
    `);
    expect(await nextMessage(other)).toBe('in');
    const turnstile = new Turnstile(marks, { kind: grant.kind, drain: 0, abortTimeout: 0 });
    const second = await turnstile.enter({ ...grant, token: 34 }, 'r', 'fence');
    (await turnstile.acceptLocks({ ...grant, token: 35 })).leave();
    second.ensure();
    second.leave();
    await expect(turnstile.enter(grant, 'r')).rejects.toThrow('only allows reading');
    const writer = turnstile.enter({ ...grant, mode: 'write', token: 36 }, 'r');
    await expect(writer).rejects.toMatchObject({ code: 'conflict' });
  });

  it("are assumed to be running if their process can't be reached", () => {
    const other = new RemoteOperation(join(root, 'missing'), 'r_33_1-a-0_1');
    expect(other.description).toBe(
      "Process 1, which shares this guard's high-water marks, isn't responding",
    );
    other.close();
  });

  it('are rejected with an old token once another process has used a newer one', async () => {
    const other = await start(HOLDER);
    expect(await nextMessage(other)).toBe('in');
    other.send(0);
    const turnstile = new Turnstile(marks, { clock: new ManualClock() });
    (await turnstile.enter(held(34), 'r')).leave();
    for (const [token, answer] of [
      [33, 'stale-token'],
      [34, 'in'],
      [34, 'in'],
    ]) {
      other.send(token!);
      expect(await nextMessage(other)).toBe(answer);
    }
  });

  it('run in token order, one token at a time', async () => {
    const log = join(root, 'log');
    const program = `
      const { appendFileSync } = await import('node:fs');
      for (let i = 0; i < 60; i++) {
        const token = 1 + i + Math.floor(Math.random() * 3);
        const work = turnstile.enter(held(token), 'r').then(async ({ leave }) => {
          appendFileSync('${log}', token + ' begins\\n');
          await new Promise((resolve) => setTimeout(resolve, Math.random() * 4));
          appendFileSync('${log}', token + ' ends\\n');
          leave();
        });
        await work.catch((error) => { if (error.code !== 'stale-token') throw error; });
      }
      process.disconnect();
    `;
    const others = await Promise.all([1, 2, 3].map(() => start(program)));
    const exits = await Promise.all(others.map((each) => once(each, 'exit')));
    expect(exits).toEqual(others.map(() => [0, null]));
    const running: number[] = [];
    let newest = 0;
    for (const line of readFileSync(log, 'utf8').trim().split('\n')) {
      const token = Number.parseInt(line, 10);
      expect(token).toBeGreaterThanOrEqual(newest);
      newest = token;
      if (line.endsWith('begins')) running.push(token);
      else running.splice(running.indexOf(token), 1);
      expect(running.filter((each) => each !== token)).toEqual([]);
    }
    expect(newest).toBeGreaterThan(50);
  }, 60_000);
});
