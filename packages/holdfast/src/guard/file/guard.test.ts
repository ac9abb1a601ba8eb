/** Tests the file guard, including its atomic commits and crash recovery. */

import { spawn, spawnSync } from 'node:child_process';
import {
  chownSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmdirSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { readdir, readFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { useHandle } from '#support/guards/handle-error.ts';
import { markOf } from '#support/marks.ts';
import { bundled } from '../../../../../scripts/bundled.ts';
import { ManualClock } from '../../base/clock.ts';
import { ProcessLock } from '../../base/node/process-lock.ts';
import type { WriteOptions } from '../handle.ts';
import type { FileStep } from './directory.ts';
import { type FileChange, type FileGuard, guardFiles } from './index.ts';

const held = (token: number, lock = 'r') => ({ lock, token });

let root: string;
beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'holdfast-file-'));
});
afterEach(() => rmSync(root, { recursive: true, force: true }));

const content = (path: string): Promise<string> => readFile(join(root, path), 'utf8');
const files = async (): Promise<string[]> =>
  (await readdir(root, { recursive: true, withFileTypes: true }))
    .filter((entry) => entry.isFile() && !`${entry.parentPath}/`.includes('/.holdfast/'))
    .map((entry) => join(entry.parentPath, entry.name).slice(root.length + 1))
    .sort();

describe('a fenced directory', () => {
  it('accepts a reader of a read-write lock, and then rejects older writers', async () => {
    const kind = 'read-write-lock';
    const guard = await guardFiles(root, { lock: 'r', kind });
    await guard.fence({ lock: 'r', kind, mode: 'read', token: 8 });
    await guard.fence({ lock: 'r', kind, mode: 'read', token: 7 });
    const late = guard.withFence({ lock: 'r', kind, mode: 'write', token: 6 }, (dir) =>
      dir.write('f', 'late'),
    );
    await expect(late).rejects.toMatchObject({ code: 'stale-token' });
    await guard.close();
  });

  it('rejects a stale write from a client that was paused while its lease expired', async () => {
    const one = await guardFiles(root, { lock: 'r' });
    const two = await guardFiles(root, { lock: 'r' });
    await one.withFence(held(33), (dir) => dir.write('file', 'from client 1'));
    // Client 1 pauses and its lease expires. Then client 2 gets token 34 and writes.
    await two.withFence({ lock: 'r', token: 34, holder: 'client 2' }, (dir) =>
      dir.write('file', 'from client 2'),
    );
    for (const late of [
      () => one.withFence(held(33), (dir) => dir.write('file', 'late')),
      () => one.withFence(held(33), (dir) => dir.append('file', 'late')),
      () => one.withFence(held(33), (dir) => dir.delete('file')),
    ]) {
      await expect(late()).rejects.toThrow(
        /^Stale fencing token 33: this resource has already seen token 34 from a newer lock holder \(client 2 at/,
      );
    }
    expect(await files()).toEqual(['file']);
    expect(await content('file')).toBe('from client 2');
    await one.close();
    await two.close();
  });

  it('rejects every call on a handle once a newer holder has fenced the directory', async () => {
    await using guard = await guardFiles(root, { lock: 'r' });
    await guard.withFence(held(33), async (dir) => {
      await dir.write('f', 'mine');
      await guard.fence(held(34));
      for (const call of [
        () => dir.read('f'),
        () => dir.write('f', 'late'),
        () => dir.append('f', 'late'),
        () => dir.delete('f'),
      ]) {
        await expect(call()).rejects.toMatchObject({ code: 'stale-token', outcome: 'rejected' });
      }
    });
    expect(await content('f')).toBe('mine');
    expect(await readdir(join(root, '.holdfast/stage'))).toHaveLength(1);
  });

  it("doesn't wait forever for a paused process that's writing another file", async () => {
    const clock = new ManualClock();
    await using guard = await guardFiles(root, { lock: '{name}', clock });
    await guard.fence(held(1, 'known'));
    const [locked, paused] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const holding = new ProcessLock(join(root, '.holdfast/marks')).run(() => {
      locked.resolve();
      return paused.promise;
    });
    await locked.promise;
    // With a known name, the call waits when it writes. With a new name, it waits earlier, when it
    // fences.
    for (const name of ['known', 'new']) {
      const caller = new AbortController();
      for (const [options, timers, end, code] of [
        [{}, 1, () => clock.advance(10_000), 'unavailable'],
        [{ waitTimeout: '2s' }, 2, () => clock.advance(2_000), 'unavailable'],
        [{ signal: caller.signal }, 1, () => caller.abort(), 'cancelled'],
      ] as const) {
        const write = useHandle(guard, held(1, name), (dir) => dir.write(name, 'x'), options);
        await expect.poll(() => clock.pending, { interval: 5 }).toBe(timers);
        end();
        await expect(write).rejects.toMatchObject({ code, outcome: 'rejected' });
      }
    }
    paused.resolve();
    await holding;
    await guard.withFence(held(1, 'later'), (dir) => dir.write('later', 'x'));
    expect(await files()).toEqual(['later']);
  });

  it('writes a large file completely', async () => {
    await using guard = await guardFiles(root, { lock: 'r' });
    const data = 'é'.repeat(100_000);
    await guard.withFence(held(1), (dir) => dir.write('f', data));
    expect(await content('f')).toBe(data);
  });

  it("doesn't let other users replace its high-water marks, regardless of the umask", async () => {
    const umask = process.umask(0);
    const directory = await guardFiles(root, { lock: 'r' }).finally(() => process.umask(umask));
    await directory.close();
    expect(statSync(join(root, '.holdfast')).mode & 0o077).toBe(0);
  });

  it('keeps a separate high-water mark for each permit of a semaphore', async () => {
    const directory = await guardFiles(root, { lock: 'r', kind: 'semaphore' });
    await directory.withFence({ lock: 'r', kind: 'semaphore', slot: 1, token: 7 }, (dir) =>
      dir.write('a', 'x'),
    );
    const marks = [0, 1].map((slot) => markOf(directory.fence, { kind: 'semaphore', slot }));
    expect(await Promise.all(marks)).toEqual([0, 7]);
    await directory.close();
  });

  it('reserves the file names that it uses to probe the directory', async () => {
    await using directory = await guardFiles(root, { lock: 'r' });
    await expect(
      directory.withFence(held(1), (dir) => dir.write('.holdfast-2', '')),
    ).rejects.toThrow("isn't a valid name");
  });

  it("shares its high-water marks whether it's opened by path or by URL", async () => {
    const path = join(root, 'my dir');
    await using one = await guardFiles(path, { lock: 'r' });
    await using two = await guardFiles(pathToFileURL(path).href, { lock: 'r' });
    await one.withFence(held(34), (dir) => dir.write('file', 'new'));
    await expect(two.withFence(held(33), (dir) => dir.write('file', 'late'))).rejects.toThrow(
      /^Stale fencing token/,
    );
  });

  it('writes, appends to, and deletes files, individually or in one commit', async () => {
    await using directory = await guardFiles(root, { lock: 'r' });
    await directory.withFence(held(1), (dir) => dir.write('draft', 'one'));
    await directory.withFence(held(1), (dir) => dir.append('draft', ' two'));
    await directory.withFence(held(1), (dir) => dir.append('log', 'x'));
    await directory.withFence(held(2), (dir) =>
      dir.commit([
        { type: 'write', path: 'final', data: readFileSync(join(root, 'draft')) },
        { type: 'delete', path: 'draft' },
        { type: 'append', path: 'log', data: 'y' },
      ]),
    );
    expect(await files()).toEqual(['final', 'log']);
    expect(await content('final')).toBe('one two');
    expect(await content('log')).toBe('xy');
  });

  it.each<[string, (directory: FileGuard, options: WriteOptions) => Promise<void>]>([
    [
      'write',
      (directory, options) => directory.withFence(held(1), (dir) => dir.write('a', 'x', options)),
    ],
    [
      'append',
      (directory, options) => directory.withFence(held(1), (dir) => dir.append('a', 'x', options)),
    ],
    [
      'delete',
      (directory, options) => directory.withFence(held(1), (dir) => dir.delete('a', options)),
    ],
    [
      'commit',
      (directory, options) => directory.withFence(held(1), (dir) => dir.commit([], options)),
    ],
  ])('rejects a second %s with the same single-use token', async (_, change) => {
    await using directory = await guardFiles(root, { lock: 'r' });
    await change(directory, { rule: 'single-use' });
    await expect(change(directory, { rule: 'single-use' })).rejects.toMatchObject({
      code: 'stale-token',
    });
    await change(directory, {});
  });

  it("rejects a misspelled `rule`, or a `commit` argument that isn't an array", async () => {
    await using directory = await guardFiles(root, { lock: 'r' });
    const change: FileChange = { type: 'write', path: 'a', data: 'x' };
    const invalid = { code: 'invalid-argument', outcome: 'rejected' };
    const rule = 'single_use' as never;
    await expect(
      useHandle(directory, held(1), (dir) => dir.commit([change], { rule })),
    ).rejects.toMatchObject(invalid);
    await expect(
      useHandle(directory, held(1), (dir) => dir.commit(change as never)),
    ).rejects.toMatchObject(invalid);
    await directory.withFence(held(1), (dir) => dir.commit([change], { rule: 'single-use' }));
  });

  it('finishes a commit after a crash at any step, or leaves no trace of it', async () => {
    const steps: FileStep[] = ['staged', 'marked', 'applying', 'applied', 'cleared'];
    for (const [i, step] of steps.entries()) {
      for (const nth of step === 'applying' ? [1, 2, 3] : [1]) {
        const path = join(root, `${i}-${nth}`);
        const base = await guardFiles(path, { lock: 'r' });
        await base.withFence(held(10), (dir) => dir.write('a', 'old'));
        await base.withFence(held(10), (dir) => dir.write('log', 'first\n'));
        await base.close();
        let seen = 0;
        const crashing = await guardFiles(path, {
          lock: 'r',
          onStep: (at) => {
            if (at === step && ++seen === nth) throw new Error('crash');
          },
        });
        const cut = crashing.withFence(held(11), (dir) =>
          dir.commit([
            { type: 'write', path: 'a', data: 'new' },
            { type: 'append', path: 'log', data: 'second\n' },
            { type: 'delete', path: 'absent' },
          ]),
        );
        await expect(cut).rejects.toThrow('crash');
        await crashing.close();

        const after = await guardFiles(path, { lock: 'r' });
        const happened = step !== 'staged';
        expect(readFileSync(join(path, 'a')).toString()).toBe(happened ? 'new' : 'old');
        expect(readFileSync(join(path, 'log')).toString()).toBe(
          happened ? 'first\nsecond\n' : 'first\n',
        );
        expect(await markOf(after.fence)).toBe(11);
        await expect(after.withFence(held(10), (dir) => dir.write('a', 'late'))).rejects.toThrow(
          'Stale fencing token',
        );
        await after.withFence(held(12), (dir) => dir.write('a', 'next'));
        await after.close();
      }
    }
  });

  it('keeps using its original directory when the symbolic link to it is changed', async () => {
    for (const name of ['one', 'two']) mkdirSync(join(root, name));
    const link = join(root, 'current');
    const data = join(link, 'data');
    symlinkSync('one', link);
    let commits = 0;
    const onStep = (step: FileStep): void => {
      if (step !== 'marked' || ++commits !== 2) return;
      // Simulate another process that removes abandoned staged files from the link's new target
      // during this commit.
      rmSync(join(data, '.holdfast/stage'), { recursive: true });
    };
    await using old = await guardFiles(data, { lock: 'r', onStep });
    await old.withFence(held(1), (dir) => dir.write('file', 'before'));
    rmSync(link);
    symlinkSync('two', link);
    const other = await guardFiles(data, { lock: 'r' });
    await other.close();
    await old.withFence(held(1), (dir) => dir.write('file', 'after'));
    expect(await content('one/data/file')).toBe('after');
    expect(await files()).toEqual(['one/data/file']);
  });

  it('has the content of the highest token after concurrent writes', async () => {
    const open = await Promise.all(
      Array.from({ length: 4 }, () => guardFiles(root, { lock: 'r' })),
    );
    const tokens = Array.from({ length: 32 }, (_, i) => ((i * 7) % 32) + 1);
    await Promise.allSettled(
      tokens.map((t, i) => open[i % 4]!.withFence(held(t), (dir) => dir.write('f', String(t)))),
    );
    expect(await content('f')).toBe('32');
    expect(await markOf(open[0]!.fence)).toBe(32);
    for (const each of open) await each.close();
  });

  it('commits in more directories at the same time than Node.js has threads', async () => {
    const all = await Promise.all(
      Array.from({ length: 12 }, (_, i) => guardFiles(join(root, `d${i}`), { lock: 'r' })),
    );
    await Promise.all(
      all.flatMap((each) => [
        each.withFence(held(1), (dir) => dir.write('f', 'x')),
        each.withFence(held(1), (dir) => dir.append('g', 'y')),
      ]),
    );
    for (const each of all) await each.close();
  });

  it("can be opened by many guards at once, without any of them removing another's probe files", async () => {
    for (let round = 0; round < 5; round++) {
      const all = await Promise.all(
        Array.from({ length: 8 }, () => guardFiles(root, { lock: 'r' })),
      );
      for (const each of all) await each.close();
    }
  });

  it('stays open for other guards when one guard is closed twice', async () => {
    const [one, other] = await Promise.all([1, 2].map(() => guardFiles(root, { lock: 'r' })));
    await one!.close();
    await one!.close();
    await other!.withFence(held(1), (dir) => dir.write('f', 'x'));
    expect(await content('f')).toBe('x');
    await other!.close();
  });

  it("rejects an older holder's read after a newer holder has written", async () => {
    await using directory = await guardFiles(root, { lock: 'r' });
    await directory.withFence(held(5), (dir) => dir.write('f', 'x'));
    await directory.withFence(held(5), (dir) => dir.read('f'));
    await directory.withFence(held(6), (dir) => dir.write('f', 'y'));
    await expect(directory.withFence(held(5), (dir) => dir.read('f'))).rejects.toMatchObject({
      code: 'stale-token',
    });
  });

  it('rejects older holders after `fence`, even though nothing was written', async () => {
    await using directory = await guardFiles(root, { lock: 'r' });
    await directory.withFence(held(5), (dir) => dir.write('f', 'x'));
    await directory.fence(held(6));
    await expect(
      directory.withFence(held(5), (dir) => dir.write('f', 'late')),
    ).rejects.toMatchObject({
      code: 'stale-token',
    });
    await expect(directory.fence(held(5))).rejects.toMatchObject({ code: 'stale-token' });
    expect(String(await directory.withFence(held(6), (dir) => dir.read('f')))).toBe('x');
    const once = { rule: 'single-use' } as const;
    await directory.withFence(held(6), (dir) => dir.write('f', 'y', once));
    await directory.fence(held(6));
    await expect(
      directory.withFence(held(6), (dir) => dir.write('f', 'z', once)),
    ).rejects.toMatchObject({
      code: 'stale-token',
    });
  });

  it('checks the token even if a commit has no changes', async () => {
    await using directory = await guardFiles(root, { lock: 'r' });
    await directory.withFence(held(34), (dir) => dir.commit([]));
    await expect(directory.withFence(held(33), (dir) => dir.commit([]))).rejects.toMatchObject({
      code: 'stale-token',
    });
  });

  it('rejects paths that are outside the directory, in its private folder, or unwritable', async () => {
    await using directory = await guardFiles(root, { lock: 'r' });
    await directory.withFence(held(1), (dir) => dir.write('file', 'x'));
    mkdirSync(join(root, 'folder'));
    symlinkSync('/tmp', join(root, 'out'));
    symlinkSync('/tmp/holdfast-elsewhere', join(root, 'link'));
    for (const path of [
      '../x',
      '/etc/x',
      '.',
      '',
      '.holdfast/marks/data.mdb',
      // On a case-insensitive disk, this is the guard's private folder.
      '.holdfaſt/marks/x',
      'a/../.holdfast/x',
      'out/x',
      'link',
      'file/below',
      'folder',
      'folder/',
      'folder/file',
      'nul\0',
      // The file system would store this name as a\ufffd.
      'a\ud800',
    ]) {
      await expect(
        useHandle(directory, held(2), (dir) => dir.append(path, 'x')),
      ).rejects.toMatchObject({
        code: 'invalid-argument',
        outcome: 'rejected',
      });
    }
    expect(await directory.withFence(held(2), (dir) => dir.read('absent'))).toBeUndefined();
    const tooLong = useHandle(directory, held(2), (dir) => dir.write('x'.repeat(256), 'x'));
    await expect(tooLong).rejects.toMatchObject({ code: 'storage-failed', outcome: 'rejected' });
    // Changes with wrong types, which callers without TypeScript can pass.
    for (const change of [
      { type: 'write', path: 'a' },
      { type: 'append', path: 'a', data: 7 },
      { type: 'delete' },
      { type: 'wipe', path: 'a' },
    ] as unknown as FileChange[]) {
      await expect(
        useHandle(directory, held(2), (dir) => dir.commit([change])),
      ).rejects.toMatchObject({
        code: 'invalid-argument',
        outcome: 'rejected',
      });
    }
    await directory.withFence(held(2), (dir) => dir.write('still', 'works'));
  });

  it("rolls back a commit that can't be applied, even after a crash in the middle of the rollback", async () => {
    const changes: FileChange[] = [
      { type: 'write', path: 'new', data: 'x' },
      { type: 'write', path: 'old', data: 'x' },
      { type: 'append', path: 'log', data: 'x' },
      { type: 'append', path: 'new log', data: 'x' },
      { type: 'delete', path: 'gone' },
    ];
    // Applying takes 6 steps, and undoing takes another 6.
    for (const crashAt of [undefined, 2, 6, 7, 9, 12]) {
      const path = join(root, `${crashAt}`);
      const base = await guardFiles(path, { lock: 'r' });
      for (const name of ['old', 'log', 'gone'])
        await base.withFence(held(1), (dir) => dir.write(name, name));
      let steps = 0;
      const onStep = (step: FileStep): void => {
        // A file can't replace this folder, so the commit can't be applied.
        if (step === 'marked') mkdirSync(join(path, 'folder'));
        if (step === 'applying' && ++steps === crashAt) throw new Error('crash');
      };
      const directory = await guardFiles(path, { lock: 'r', onStep });
      const failing: FileChange = { type: 'write', path: 'folder', data: 'x' };
      const failed = useHandle(directory, held(2), (dir) => dir.commit([...changes, failing]));
      const outcome = crashAt === undefined ? 'rejected' : 'unknown';
      await expect(failed).rejects.toMatchObject({ code: 'storage-failed', outcome });
      await directory.close();
      await base.withFence(held(2), (dir) => dir.write('next', 'next'));
      expect((await readdir(path)).sort()).toEqual([
        '.holdfast',
        'folder',
        'gone',
        'log',
        'next',
        'old',
      ]);
      for (const name of ['old', 'log', 'gone'])
        expect(String(readFileSync(join(path, name)))).toBe(name);
      expect(await readdir(join(path, '.holdfast/stage'))).toHaveLength(1);
      await base.close();
    }
  });

  it('lets a single-use token try again after its commit was rolled back', async () => {
    let isBlocked = false;
    const onStep = (step: FileStep): void => {
      // A file can't replace this folder, so the commit can't be applied.
      if (isBlocked && step === 'marked') mkdirSync(join(root, 'folder'), { recursive: true });
    };
    const once = { rule: 'single-use' } as const;
    await using directory = await guardFiles(root, { lock: 'r', onStep });
    await directory.withFence(held(1), (dir) => dir.write('a', 'one'));
    isBlocked = true;
    const failed = useHandle(directory, held(3), (dir) => dir.write('folder', 'x', once));
    await expect(failed).rejects.toMatchObject({ code: 'storage-failed', outcome: 'rejected' });
    await expect(
      directory.withFence(held(2), (dir) => dir.write('a', 'two')),
    ).rejects.toMatchObject({
      code: 'stale-token',
    });
    await directory.withFence(held(3), (dir) => dir.write('a', 'three', once));
    await expect(
      directory.withFence(held(3), (dir) => dir.write('a', 'four', once)),
    ).rejects.toMatchObject({
      code: 'stale-token',
    });
    expect(await content('a')).toBe('three');
  });

  it("doesn't forget a newer reader's token when it rolls back a crashed process's commit", async () => {
    const onStep = (step: FileStep): void => {
      if (step === 'marked') throw new Error('killed');
    };
    const crashing = await guardFiles(root, { lock: 'r', onStep });
    const failed = crashing.withFence(held(5), (dir) =>
      dir.write('folder', 'x', { rule: 'single-use' }),
    );
    await expect(failed).rejects.toMatchObject({ outcome: 'unknown' });
    await crashing.close();
    // A file can't replace this folder, so the commit can't be applied.
    mkdirSync(join(root, 'folder'));
    writeFileSync(join(root, 'balance'), '100');
    await using directory = await guardFiles(root, { lock: 'r' });
    expect(String(await directory.withFence(held(6), (dir) => dir.read('balance')))).toBe('100');
    const late = directory.withFence(held(5), (dir) => dir.write('balance', '150'));
    await expect(late).rejects.toMatchObject({ code: 'stale-token' });
  });

  it('says how to repair a directory whose commit can be neither applied nor undone', async () => {
    let commits = 0;
    const onStep = (step: FileStep): void => {
      if (step !== 'marked' || ++commits !== 2) return;
      rmSync(join(root, 'b'));
      mkdirSync(join(root, 'b'));
    };
    await using directory = await guardFiles(root, { lock: 'r', onStep });
    const changes = ['a', 'b'].map((path) => ({ type: 'write', path, data: 'x' }) as const);
    await directory.withFence(held(1), (dir) => dir.commit(changes));
    await expect(directory.withFence(held(1), (dir) => dir.commit(changes))).rejects.toMatchObject({
      outcome: 'unknown',
    });
    await expect(useHandle(directory, held(2), (dir) => dir.write('c', 'y'))).rejects.toMatchObject(
      {
        code: 'storage-failed',
        outcome: 'rejected',
        message: expect.stringMatching(/try again.*delete .*\.holdfast\. .*Couldn't change b:/),
      },
    );
    rmdirSync(join(root, 'b'));
    await directory.withFence(held(2), (dir) => dir.write('c', 'y'));
    expect(await files()).toEqual(['a', 'b', 'c']);
  });

  it("finishes a crashed writer's commit before the next holder reads", async () => {
    let isCrashing = false;
    const onStep = (step: FileStep): void => {
      if (isCrashing && step === 'marked') throw new Error('killed');
    };
    await using reader = await guardFiles(root, { lock: 'r' });
    const writer = await guardFiles(root, { lock: 'r', onStep });
    await writer.withFence(held(5), (dir) => dir.write('f', 'one'));
    isCrashing = true;
    await expect(writer.withFence(held(5), (dir) => dir.append('f', ' two'))).rejects.toMatchObject(
      {
        outcome: 'unknown',
      },
    );
    await writer.close();
    expect(String(await reader.withFence(held(9), (dir) => dir.read('f')))).toBe('one two');
  });

  it('rejects symbolic links to files, because their targets may belong to another lock', async () => {
    await using directory = await guardFiles(root, { lock: 'd/{name}' });
    await directory.withFence({ lock: 'd/conf', token: 5 }, (dir) => dir.write('conf.json', 'x'));
    symlinkSync('conf.json', join(root, 'latest.json'));
    symlinkSync('/etc/hostname', join(root, 'out.json'));
    for (const name of ['latest', 'out']) {
      const grant = { lock: `d/${name}`, token: 9 };
      for (const attempt of [
        () => directory.withFence(grant, (dir) => dir.read(`${name}.json`)),
        () => directory.withFence(grant, (dir) => dir.write(`${name}.json`, 'x')),
      ]) {
        await expect(attempt()).rejects.toThrow('is a link');
      }
    }
  });

  it('accepts only one spelling of a name on a disk that ignores case', async () => {
    // Makes this disk look like one that ignores case.
    mkdirSync(join(root, '.HOLDFAST'));
    await using directory = await guardFiles(root, { lock: 'd/{name}' });
    for (const name of ['A', 'οδοσ', 'ſ', 'ß']) {
      const write = directory.withFence({ lock: `d/${name}`, token: 1 }, (dir) =>
        dir.write(name, 'x'),
      );
      await expect(write, name).rejects.toThrow('This disk ignores case');
    }
    for (const name of ['a', 'οδος', 's', 'ss', 'é']) {
      await directory.withFence({ lock: `d/${name}`, token: 1 }, (dir) => dir.write(name, 'x'));
    }
  });

  it('rejects a commit that names a file twice, even with different case or encoding', async () => {
    await using directory = await guardFiles(root, { lock: 'r' });
    for (const [from, to] of [
      ['readme.md', 'readme.md'],
      ['readme.md', 'README.md'],
      ['caf\u00e9', 'cafe\u0301'],
    ] as const) {
      const changes = [
        { type: 'write', path: to, data: 'x' },
        { type: 'delete', path: from },
      ] as const;
      await expect(directory.withFence(held(1), (dir) => dir.commit(changes))).rejects.toThrow(
        'more than once',
      );
    }
  });

  it('commits the changes as they were when `commit` was called, even if the list is modified later', async () => {
    await using directory = await guardFiles(root, { lock: 'r' });
    const batch: FileChange[] = [{ type: 'write', path: 'a', data: '1' }];
    await directory.withFence(held(1), (dir) => {
      const committed = dir.commit(batch);
      batch.length = 0;
      return committed;
    });
    expect(await files()).toEqual(['a']);
  });

  it('rejects writes to a subfolder that has its own guard', async () => {
    await using outer = await guardFiles(root, { lock: 'data' });
    await using inner = await guardFiles(join(root, 'eu'), { lock: 'data' });
    await inner.withFence(held(6, 'data'), (dir) => dir.write('42', 'from 6'));
    // A process in a container that only mounts `eu` could only use the inner guard, so the outer
    // one must stay out.
    await expect(
      outer.withFence(held(7, 'data'), (dir) => dir.write('eu/42', 'x')),
    ).rejects.toThrow('needs its own guard');
    await expect(
      inner.withFence(held(5, 'data'), (dir) => dir.write('42', 'from 5')),
    ).rejects.toThrow('Stale fencing token');
    expect(await content('eu/42')).toBe('from 6');
  });

  it('leaves nothing open if opening fails', async () => {
    await (await guardFiles(root, { lock: 'r' })).close();
    const opening = guardFiles(root, { lock: 'other' });
    await expect(opening).rejects.toMatchObject({ code: 'invalid-argument' });
    expect(await readdir(join(root, '.holdfast/stage'))).toEqual([]);
  });

  it.skipIf(process.getuid?.() !== 0)('rejects an append-only directory', async () => {
    spawnSync('chattr', ['+a', root]);
    try {
      const opening = guardFiles(root, { lock: 'r' });
      await expect(opening).rejects.toMatchObject({ code: 'unsupported' });
    } finally {
      spawnSync('chattr', ['-a', root]);
    }
  });

  it('keeps the contents of private files private', async () => {
    mkdirSync(join(root, '.holdfast/stage'), { recursive: true, mode: 0o755 });
    await using directory = await guardFiles(root, { lock: 'r' });
    const modeOf = (path: string): number => statSync(join(root, path)).mode & 0o777;
    writeFileSync(join(root, 'secret'), 'old', { mode: 0o600 });
    writeFileSync(join(root, 'public'), 'old', { mode: 0o644 });
    for (const name of ['secret', 'public'])
      await directory.withFence(held(1), (dir) => dir.write(name, 'new'));
    expect(modeOf('secret')).toBe(0o600);
    expect(modeOf('public')).toBe(0o644);
    expect(modeOf('.holdfast/stage')).toBe(0o700);
  });

  it.skipIf(process.getuid?.() !== 0)('keeps the group of a file that it replaces', async () => {
    await using directory = await guardFiles(root, { lock: 'r' });
    writeFileSync(join(root, 'f'), 'old', { mode: 0o640 });
    chownSync(join(root, 'f'), -1, 2_000);
    await directory.withFence(held(1), (dir) => dir.write('f', 'new'));
    expect(statSync(join(root, 'f'))).toMatchObject({ gid: 2_000, mode: 0o100640 });
  });

  it('removes the staged files of a killed process', async () => {
    await (await guardFiles(root, { lock: 'r' })).close();
    writeFileSync(join(root, '.holdfast/stage/999999999-abc'), 'left');
    await (await guardFiles(root, { lock: 'r' })).close();
    expect(await readdir(join(root, '.holdfast/stage'))).toEqual([]);
  });

  it('reports `corrupt` if the staged files of an interrupted commit are missing', async () => {
    const crashing = await guardFiles(root, {
      lock: 'r',
      onStep: (step) => {
        if (step === 'marked') throw new Error('crash');
      },
    });
    await expect(crashing.withFence(held(1), (dir) => dir.append('f', 'x'))).rejects.toThrow(
      'crash',
    );
    await crashing.close();
    const stage = join(root, '.holdfast/stage');
    for (const name of readdirSync(stage)) rmSync(join(stage, name));
    await expect(guardFiles(root, { lock: 'r' })).rejects.toMatchObject({
      code: 'corrupt',
    });
  });

  it('changes nothing when staged content was removed before the commit', async () => {
    const stage = join(root, '.holdfast/stage');
    await using directory = await guardFiles(root, {
      lock: 'r',
      onStep: (step) => {
        if (step !== 'staged') return;
        for (const name of readdirSync(stage)) rmSync(join(stage, name));
      },
    });
    const write = useHandle(directory, held(1), (dir) => dir.write('f', 'x'));
    await expect(write).rejects.toMatchObject({ code: 'unavailable', outcome: 'rejected' });
    expect(await files()).toEqual([]);
  });
});

/**
 * A program that commits changes to `a` and to `b`, which is a mount point, and then to `a` alone.
 */
const MOUNTED = `
const [, guard, directory] = process.argv;
const { guardFiles } = await import(guard);
const fenced = await guardFiles(directory, { lock: 'r' });
const changes = ['a', 'b'].map((path) => ({ type: 'write', path, data: 'new' }));
await fenced.withFence({ lock: 'r', token: 1 }, (dir) => dir.commit(changes)).catch(({ code }) => console.log(code));
await fenced.withFence({ lock: 'r', token: 1 }, (dir) => dir.write('b', 'new')).catch(({ code }) => console.log(code));
await fenced.withFence({ lock: 'r', token: 2 }, (dir) => dir.write('a', 'next'));
await fenced.close();
`;

it.skipIf(process.getuid?.() !== 0)(
  'refuses to replace a file that is itself a mount point',
  () => {
    for (const name of ['a', 'b', 'outside']) writeFileSync(join(root, name), 'old');
    const script = 'mount --bind "$0/outside" "$0/b" && "$@"';
    const flags = ['--input-type=module', '--eval', MOUNTED];
    const program = [
      process.execPath,
      ...flags,
      bundled('packages/holdfast/src/guard/file/index.ts'),
      root,
    ];
    const ran = spawnSync('unshare', ['--mount', 'sh', '-c', script, root, ...program]);
    expect(`${ran.stdout}${ran.stderr}`).toBe('invalid-argument\n'.repeat(2));
    expect(readFileSync(join(root, 'a'), 'utf8')).toBe('next');
  },
);

/** A program that repeatedly opens the directory, writes a new file, and prints the file's name. */
const WRITER = `
const [, guard, directory, name] = process.argv;
const { guardFiles } = await import(guard);
for (let i = 0; i < 12; i++) {
  const fenced = await guardFiles(directory, { lock: 'r' });
  const files = Array.from({ length: 4 }, (_, k) => [name, i, k].join('-'));
  await Promise.all(files.map((file) => fenced.withFence({ lock: 'r', token: 1 }, (dir) => dir.write(file, file))));
  console.log(files.join('\\n'));
  await fenced.close();
}
`;

describe.skipIf(process.getuid?.() !== 0)('a fenced directory that two containers share', () => {
  it('keeps every acknowledged write', async () => {
    const written = await Promise.all(
      ['a', 'b'].map(async (name, i) => {
        const flags = ['--input-type=module', '--eval', WRITER];
        const guard = bundled('packages/holdfast/src/guard/file/index.ts');
        const program = [process.execPath, ...flags, guard, root, name];
        // Each process has its own process id namespace, as in a container.
        const shell = 'echo "$0" > /proc/sys/kernel/ns_last_pid; "$@"; exit $?';
        const within = [
          '--net',
          '--pid',
          '--fork',
          '--mount-proc',
          'sh',
          '-c',
          shell,
          String(1_000 + i * 900),
        ];
        const child = spawn('unshare', [...within, ...program], {
          stdio: ['ignore', 'pipe', 'inherit'],
        });
        let said = '';
        for await (const chunk of child.stdout) said += chunk;
        return said.trim().split('\n');
      }),
    );
    expect(written.flat()).toHaveLength(96);
    for (const name of written.flat()) expect(await content(name)).toBe(name);
    expect(await readdir(join(root, '.holdfast/stage'))).toEqual([]);
  }, 60_000);
});
