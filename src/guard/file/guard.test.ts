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
import { bundled } from '../../../scripts/bundled.ts';
import { generateSealKey, sealKeySet, sealToken } from '../seals/seal.ts';
import { type CommitOptions, FencedDirectory, type FileChange, type FileStep } from './index.ts';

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
  it('admits a reader of a read-write lock, which keeps older writers out', async () => {
    const kind = 'read-write-lock';
    const guard = await FencedDirectory.open(root, { lock: 'r', kind });
    await guard.admit({ lock: 'r', kind, mode: 'read', token: 8 });
    await guard.admit({ lock: 'r', kind, mode: 'read', token: 7 });
    const late = guard.write({ lock: 'r', kind, mode: 'write', token: 6 }, 'f', 'late');
    await expect(late).rejects.toMatchObject({ code: 'stale' });
    await guard.close();
  });

  it('refuses the late write of a client that was paused while its lease expired', async () => {
    const one = await FencedDirectory.open(root, { lock: 'r' });
    const two = await FencedDirectory.open(root, { lock: 'r' });
    await one.write(held(33), 'file', 'from client 1');
    // Client 1 pauses; its lease runs out; client 2 gets token 34 and writes.
    await two.write({ lock: 'r', token: 34, holder: 'client 2' }, 'file', 'from client 2');
    for (const late of [
      () => one.write(held(33), 'file', 'late'),
      () => one.append(held(33), 'file', 'late'),
      () => one.delete(held(33), 'file'),
    ]) {
      await expect(late()).rejects.toThrow(/^stale: token 33 < mark 34 \(raised by client 2 at/);
    }
    expect(await files()).toEqual(['file']);
    expect(await content('file')).toBe('from client 2');
    await one.close();
    await two.close();
  });

  it('lets no other user replace its marks, whatever the umask is', async () => {
    const umask = process.umask(0);
    const directory = await FencedDirectory.open(root, { lock: 'r' }).finally(() =>
      process.umask(umask),
    );
    await directory.close();
    expect(statSync(join(root, '.holdfast')).mode & 0o077).toBe(0);
  });

  it('has a mark for each permit of a semaphore', async () => {
    const directory = await FencedDirectory.open(root, { lock: 'r', kind: 'semaphore' });
    await directory.write({ lock: 'r', kind: 'semaphore', slot: 1, token: 7 }, 'a', 'x');
    expect([await directory.mark('a', 0), await directory.mark('a', 1)]).toEqual([0, 7]);
    await directory.close();
  });

  it.skipIf(process.platform !== 'linux')('names a file whose name is no text', async () => {
    const directory = await FencedDirectory.open(root, { lock: 'r' });
    writeFileSync(Buffer.concat([Buffer.from(`${root}/caf`), Buffer.of(0xe9)]), 'x');
    await expect(directory.state()).rejects.toThrow('"caf\uFFFD" is not valid UTF-8: rename it');
    await directory.close();
  });

  it('does not list the file with which another process tests the directory', async () => {
    await using directory = await FencedDirectory.open(root, { lock: 'r' });
    const before = await directory.state();
    writeFileSync(join(root, '.holdfast-1'), 'probe');
    expect(await directory.state()).toEqual(before);
    await expect(directory.write(held(1), '.holdfast-2', '')).rejects.toThrow('is not the name');
  });

  it('is the same when it is named by a URL', async () => {
    const path = join(root, 'my dir');
    await using one = await FencedDirectory.open(path, { lock: 'r' });
    await using two = await FencedDirectory.open(pathToFileURL(path).href, { lock: 'r' });
    await one.write(held(34), 'file', 'new');
    await expect(two.write(held(33), 'file', 'late')).rejects.toThrow(/^stale/);
  });

  it('writes, appends and deletes, also several files together', async () => {
    await using directory = await FencedDirectory.open(root, { lock: 'r' });
    await directory.write(held(1), 'draft', 'one');
    await directory.append(held(1), 'draft', ' two');
    await directory.append(held(1), 'log', 'x');
    await directory.commit(held(2), [
      { type: 'write', path: 'final', data: await directory.read('draft') },
      { type: 'delete', path: 'draft' },
      { type: 'append', path: 'log', data: 'y' },
    ]);
    expect(await files()).toEqual(['final', 'log']);
    expect(await content('final')).toBe('one two');
    expect(await content('log')).toBe('xy');
  });

  it.each<[string, (directory: FencedDirectory, options: CommitOptions) => Promise<void>]>([
    ['write', (directory, options) => directory.write(held(1), 'a', 'x', options)],
    ['append', (directory, options) => directory.append(held(1), 'a', 'x', options)],
    ['delete', (directory, options) => directory.delete(held(1), 'a', options)],
    ['commit', (directory, options) => directory.commit(held(1), [], options)],
  ])('admits a token once with the rule `single-use`: %s', async (_, change) => {
    await using directory = await FencedDirectory.open(root, { lock: 'r' });
    await change(directory, { rule: 'single-use' });
    await expect(change(directory, { rule: 'single-use' })).rejects.toMatchObject({
      code: 'stale',
    });
    await change(directory, {});
  });

  it('refuses a mistyped rule, and a single change instead of a list', async () => {
    await using directory = await FencedDirectory.open(root, { lock: 'r' });
    const change: FileChange = { type: 'write', path: 'a', data: 'x' };
    const invalid = { code: 'invalid-argument', outcome: 'rejected' };
    const rule = 'single_use' as never;
    await expect(directory.commit(held(1), [change], { rule })).rejects.toMatchObject(invalid);
    await expect(directory.commit(held(1), change as never)).rejects.toMatchObject(invalid);
    expect(await directory.mark()).toBe(0);
  });

  it('finishes a commit after a crash at any step, or leaves no trace of it', async () => {
    const steps: FileStep[] = ['staged', 'marked', 'applying', 'applied', 'cleared'];
    for (const [i, step] of steps.entries()) {
      for (const nth of step === 'applying' ? [1, 2, 3] : [1]) {
        const path = join(root, `${i}-${nth}`);
        const base = await FencedDirectory.open(path, { lock: 'r' });
        await base.write(held(10), 'a', 'old');
        await base.write(held(10), 'log', 'first\n');
        await base.close();
        let seen = 0;
        const crashing = await FencedDirectory.open(path, {
          lock: 'r',
          onStep: (at) => {
            if (at === step && ++seen === nth) throw new Error('crash');
          },
        });
        const cut = crashing.commit(held(11), [
          { type: 'write', path: 'a', data: 'new' },
          { type: 'append', path: 'log', data: 'second\n' },
          { type: 'delete', path: 'absent' },
        ]);
        await expect(cut).rejects.toThrow('crash');
        await crashing.close();

        const after = await FencedDirectory.open(path, { lock: 'r' });
        const happened = step !== 'staged';
        expect((await after.read('a')).toString()).toBe(happened ? 'new' : 'old');
        expect((await after.read('log')).toString()).toBe(happened ? 'first\nsecond\n' : 'first\n');
        expect(await after.mark()).toBe(happened ? 11 : 10);
        if (happened) await expect(after.write(held(10), 'a', 'late')).rejects.toThrow('stale');
        await after.write(held(12), 'a', 'next');
        await after.close();
      }
    }
  });

  it('stays with its directory when the symbolic link to it is switched', async () => {
    for (const name of ['one', 'two']) mkdirSync(join(root, name));
    const link = join(root, 'current');
    const data = join(link, 'data');
    symlinkSync('one', link);
    let commits = 0;
    const onStep = (step: FileStep): void => {
      if (step !== 'marked' || ++commits !== 2) return;
      // During this commit, a process that finds the other directory removes abandoned files there.
      rmSync(join(data, '.holdfast/stage'), { recursive: true });
    };
    await using old = await FencedDirectory.open(data, { lock: 'r', onStep });
    await old.write(held(1), 'file', 'before');
    rmSync(link);
    symlinkSync('two', link);
    const other = await FencedDirectory.open(data, { lock: 'r' });
    await other.close();
    await old.write(held(1), 'file', 'after');
    expect(await content('one/data/file')).toBe('after');
    expect(await files()).toEqual(['one/data/file']);
  });

  it('has the content of the highest token after concurrent writes', async () => {
    const open = await Promise.all(
      Array.from({ length: 4 }, () => FencedDirectory.open(root, { lock: 'r' })),
    );
    const tokens = Array.from({ length: 32 }, (_, i) => ((i * 7) % 32) + 1);
    await Promise.allSettled(tokens.map((t, i) => open[i % 4]!.write(held(t), 'f', String(t))));
    expect(await content('f')).toBe('32');
    expect(await open[0]!.mark()).toBe(32);
    for (const each of open) await each.close();
  });

  it('commits in more directories at the same time than Node.js has threads', async () => {
    const all = await Promise.all(
      Array.from({ length: 12 }, (_, i) =>
        FencedDirectory.open(join(root, `d${i}`), { lock: 'r' }),
      ),
    );
    await Promise.all(
      all.flatMap((each) => [each.write(held(1), 'f', 'x'), each.append(held(1), 'g', 'y')]),
    );
    for (const each of all) await each.close();
  });

  it('can be opened by many guards at the same time, and none removes the test files of another', async () => {
    for (let round = 0; round < 5; round++) {
      const all = await Promise.all(
        Array.from({ length: 8 }, () => FencedDirectory.open(root, { lock: 'r' })),
      );
      for (const each of all) await each.close();
    }
  });

  it('stays open for others when one of them closes it twice', async () => {
    const [one, other] = await Promise.all(
      [1, 2].map(() => FencedDirectory.open(root, { lock: 'r' })),
    );
    await one!.close();
    await one!.close();
    await other!.write(held(1), 'f', 'x');
    expect(await content('f')).toBe('x');
    await other!.close();
  });

  it('fails a read with a grant when a newer holder has written', async () => {
    await using directory = await FencedDirectory.open(root, { lock: 'r' });
    await directory.write(held(5), 'f', 'x');
    await directory.read('f', held(5));
    await directory.write(held(6), 'f', 'y');
    await expect(directory.read('f', held(5))).rejects.toMatchObject({ code: 'stale' });
  });

  it('admits a grant without a write, and then refuses older holders', async () => {
    await using directory = await FencedDirectory.open(root, { lock: 'r' });
    await directory.write(held(5), 'f', 'x');
    await directory.admit(held(6));
    await expect(directory.write(held(5), 'f', 'late')).rejects.toMatchObject({ code: 'stale' });
    await expect(directory.admit(held(5))).rejects.toMatchObject({ code: 'stale' });
    expect(String(await directory.read('f', held(6)))).toBe('x');
    const once = { rule: 'single-use' } as const;
    await directory.write(held(6), 'f', 'y', once);
    await directory.admit(held(6));
    await expect(directory.write(held(6), 'f', 'z', once)).rejects.toMatchObject({
      code: 'stale',
    });
  });

  it('checks the grant of a commit without changes', async () => {
    await using directory = await FencedDirectory.open(root, { lock: 'r' });
    await directory.commit(held(34), []);
    await expect(directory.commit(held(33), [])).rejects.toMatchObject({ code: 'stale' });
  });

  it('refuses paths outside of it, in its own folder, and ones that cannot be written', async () => {
    await using directory = await FencedDirectory.open(root, { lock: 'r' });
    await directory.write(held(1), 'file', 'x');
    mkdirSync(join(root, 'folder'));
    symlinkSync('/tmp', join(root, 'out'));
    symlinkSync('/tmp/holdfast-elsewhere', join(root, 'link'));
    for (const path of [
      '../x',
      '/etc/x',
      '.',
      '',
      '.holdfast/marks/data.mdb',
      // On disks that ignore case, this is the same folder.
      '.holdfaſt/marks/x',
      'a/../.holdfast/x',
      'out/x',
      'link',
      'file/below',
      'folder',
      'folder/',
      'folder/file',
      'nul\0',
      // The disk stores this name as a\ufffd.
      'a\ud800',
    ]) {
      await expect(directory.append(held(2), path, 'x')).rejects.toMatchObject({
        code: 'invalid-argument',
        outcome: 'rejected',
      });
    }
    const absent = { code: 'file-not-found', message: 'there is no file absent' };
    await expect(directory.read('absent')).rejects.toMatchObject(absent);
    const tooLong = directory.write(held(2), 'x'.repeat(256), 'x');
    await expect(tooLong).rejects.toMatchObject({ code: 'storage-failed', outcome: 'rejected' });
    // Changes with wrong types, which callers without TypeScript can pass.
    for (const change of [
      { type: 'write', path: 'a' },
      { type: 'append', path: 'a', data: 7 },
      { type: 'delete' },
      { type: 'wipe', path: 'a' },
    ] as unknown as FileChange[]) {
      await expect(directory.commit(held(2), [change])).rejects.toMatchObject({
        code: 'invalid-argument',
        outcome: 'rejected',
      });
    }
    await directory.write(held(2), 'still', 'works');
  });

  it('undoes a commit that cannot be applied, at whichever change and crash, and blocks no other', async () => {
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
      const base = await FencedDirectory.open(path, { lock: 'r' });
      for (const name of ['old', 'log', 'gone']) await base.write(held(1), name, name);
      let steps = 0;
      const onStep = (step: FileStep): void => {
        // No file can replace this folder.
        if (step === 'marked') mkdirSync(join(path, 'folder'));
        if (step === 'applying' && ++steps === crashAt) throw new Error('crash');
      };
      const directory = await FencedDirectory.open(path, { lock: 'r', onStep });
      const failing: FileChange = { type: 'write', path: 'folder', data: 'x' };
      const failed = directory.commit(held(2), [...changes, failing]);
      const outcome = crashAt === undefined ? 'rejected' : 'unknown';
      await expect(failed).rejects.toMatchObject({ code: 'storage-failed', outcome });
      await directory.close();
      await base.write(held(2), 'next', 'next');
      expect((await readdir(path)).sort()).toEqual([
        '.holdfast',
        'folder',
        'gone',
        'log',
        'next',
        'old',
      ]);
      for (const name of ['old', 'log', 'gone']) expect(String(await base.read(name))).toBe(name);
      expect(await readdir(join(path, '.holdfast/stage'))).toHaveLength(1);
      await base.close();
    }
  });

  it('leaves a token unused whose commit was undone, and refuses older ones', async () => {
    let isBlocked = false;
    const onStep = (step: FileStep): void => {
      // No file can replace this folder.
      if (isBlocked && step === 'marked') mkdirSync(join(root, 'folder'), { recursive: true });
    };
    const once = { rule: 'single-use' } as const;
    await using directory = await FencedDirectory.open(root, { lock: 'r', onStep });
    await directory.write(held(1), 'a', 'one');
    isBlocked = true;
    const failed = directory.write(held(3), 'folder', 'x', once);
    await expect(failed).rejects.toMatchObject({ code: 'storage-failed', outcome: 'rejected' });
    await expect(directory.write(held(2), 'a', 'two')).rejects.toMatchObject({ code: 'stale' });
    await directory.write(held(3), 'a', 'three', once);
    await expect(directory.write(held(3), 'a', 'four', once)).rejects.toMatchObject({
      code: 'stale',
    });
    expect(await content('a')).toBe('three');
  });

  it('still refuses writers that are older than a reader after the commit of a crashed process was undone', async () => {
    const onStep = (step: FileStep): void => {
      if (step === 'marked') throw new Error('killed');
    };
    const crashing = await FencedDirectory.open(root, { lock: 'r', onStep });
    const failed = crashing.write(held(5), 'folder', 'x', { rule: 'single-use' });
    await expect(failed).rejects.toMatchObject({ outcome: 'unknown' });
    await crashing.close();
    // No file can replace this folder.
    mkdirSync(join(root, 'folder'));
    writeFileSync(join(root, 'balance'), '100');
    await using directory = await FencedDirectory.open(root, { lock: 'r' });
    expect(String(await directory.read('balance', held(6)))).toBe('100');
    const late = directory.write(held(5), 'balance', '150');
    await expect(late).rejects.toMatchObject({ code: 'stale' });
  });

  it('says how to repair a directory whose commit can be neither applied nor undone', async () => {
    let commits = 0;
    const onStep = (step: FileStep): void => {
      if (step !== 'marked' || ++commits !== 2) return;
      rmSync(join(root, 'b'));
      mkdirSync(join(root, 'b'));
    };
    await using directory = await FencedDirectory.open(root, { lock: 'r', onStep });
    const changes = ['a', 'b'].map((path) => ({ type: 'write', path, data: 'x' }) as const);
    await directory.commit(held(1), changes);
    await expect(directory.commit(held(1), changes)).rejects.toMatchObject({ outcome: 'unknown' });
    await expect(directory.write(held(2), 'c', 'y')).rejects.toMatchObject({
      code: 'storage-failed',
      outcome: 'rejected',
      message: expect.stringMatching(/b could not be changed.*tries again.*delete .*\.holdfast$/),
    });
    rmdirSync(join(root, 'b'));
    await directory.write(held(2), 'c', 'y');
    expect(await files()).toEqual(['a', 'b', 'c']);
  });

  it('finishes the commit of a crashed writer before a read with a grant', async () => {
    let isCrashing = false;
    const onStep = (step: FileStep): void => {
      if (isCrashing && step === 'marked') throw new Error('killed');
    };
    await using reader = await FencedDirectory.open(root, { lock: 'r' });
    const writer = await FencedDirectory.open(root, { lock: 'r', onStep });
    await writer.write(held(5), 'f', 'one');
    isCrashing = true;
    await expect(writer.write(held(5), 'f', 'two')).rejects.toMatchObject({ outcome: 'unknown' });
    await writer.close();
    expect(String(await reader.read('f', held(9)))).toBe('two');
  });

  it('refuses links to files, which may have another lock', async () => {
    await using directory = await FencedDirectory.open(root, { lock: 'd/{name}' });
    await directory.write({ lock: 'd/conf', token: 5 }, 'conf.json', 'x');
    symlinkSync('conf.json', join(root, 'latest.json'));
    symlinkSync('/etc/hostname', join(root, 'out.json'));
    for (const name of ['latest', 'out']) {
      const grant = { lock: `d/${name}`, token: 9 };
      for (const attempt of [
        () => directory.read(`${name}.json`),
        () => directory.read(`${name}.json`, grant),
        () => directory.admit(grant, `${name}.json`),
        () => directory.write(grant, `${name}.json`, 'x'),
      ]) {
        await expect(attempt()).rejects.toThrow('is a link');
      }
    }
  });

  it('accepts only one spelling of a name on a disk that ignores case', async () => {
    // Makes this disk look like one that ignores case.
    mkdirSync(join(root, '.HOLDFAST'));
    await using directory = await FencedDirectory.open(root, { lock: 'd/{name}' });
    for (const name of ['A', 'οδοσ', 'ſ', 'ß']) {
      const write = directory.write({ lock: `d/${name}`, token: 1 }, name, 'x');
      await expect(write, name).rejects.toThrow('this disk ignores case');
    }
    for (const name of ['a', 'οδος', 's', 'ss', 'é']) {
      await directory.write({ lock: `d/${name}`, token: 1 }, name, 'x');
    }
  });

  it('refuses a commit that names a file twice, also in another letter case or encoding', async () => {
    await using directory = await FencedDirectory.open(root, { lock: 'r' });
    for (const [from, to] of [
      ['readme.md', 'readme.md'],
      ['readme.md', 'README.md'],
      ['caf\u00e9', 'cafe\u0301'],
    ] as const) {
      const changes = [
        { type: 'write', path: to, data: 'x' },
        { type: 'delete', path: from },
      ] as const;
      await expect(directory.commit(held(1), changes)).rejects.toThrow('more than once');
    }
  });

  it('commits the changes as they were at the call', async () => {
    await using directory = await FencedDirectory.open(root, { lock: 'r' });
    const batch: FileChange[] = [{ type: 'write', path: 'a', data: '1' }];
    const committed = directory.commit(held(1), batch);
    batch.length = 0;
    await committed;
    expect(await files()).toEqual(['a']);
  });

  it('leaves the files of a folder in it to the guard of that folder', async () => {
    await using outer = await FencedDirectory.open(root, { lock: 'data' });
    await using inner = await FencedDirectory.open(join(root, 'eu'), { lock: 'data' });
    await inner.write(held(6, 'data'), '42', 'from 6');
    // A container that mounts only `eu` has no other guard than this one.
    await expect(outer.write(held(7, 'data'), 'eu/42', 'x')).rejects.toThrow('a guard of its own');
    await expect(inner.write(held(5, 'data'), '42', 'from 5')).rejects.toThrow('stale');
    expect(await content('eu/42')).toBe('from 6');
  });

  it('leaves nothing open if it is refused', async () => {
    await (await FencedDirectory.open(root, { lock: 'r' })).close();
    const opening = FencedDirectory.open(root, { lock: 'other' });
    await expect(opening).rejects.toMatchObject({ code: 'invalid-argument' });
    expect(await readdir(join(root, '.holdfast/stage'))).toEqual([]);
  });

  it.skipIf(process.getuid?.() !== 0)('refuses an append-only directory', async () => {
    spawnSync('chattr', ['+a', root]);
    try {
      const opening = FencedDirectory.open(root, { lock: 'r' });
      await expect(opening).rejects.toMatchObject({ code: 'resource-unsuitable' });
    } finally {
      spawnSync('chattr', ['-a', root]);
    }
  });

  it('keeps the contents of private files private', async () => {
    mkdirSync(join(root, '.holdfast/stage'), { recursive: true, mode: 0o755 });
    await using directory = await FencedDirectory.open(root, { lock: 'r' });
    const modeOf = (path: string): number => statSync(join(root, path)).mode & 0o777;
    writeFileSync(join(root, 'secret'), 'old', { mode: 0o600 });
    writeFileSync(join(root, 'public'), 'old', { mode: 0o644 });
    for (const name of ['secret', 'public']) await directory.write(held(1), name, 'new');
    expect(modeOf('secret')).toBe(0o600);
    expect(modeOf('public')).toBe(0o644);
    expect(modeOf('.holdfast/stage')).toBe(0o700);
  });

  it.skipIf(process.getuid?.() !== 0)('keeps the group of a file that it replaces', async () => {
    await using directory = await FencedDirectory.open(root, { lock: 'r' });
    writeFileSync(join(root, 'f'), 'old', { mode: 0o640 });
    chownSync(join(root, 'f'), -1, 2_000);
    await directory.write(held(1), 'f', 'new');
    expect(statSync(join(root, 'f'))).toMatchObject({ gid: 2_000, mode: 0o100640 });
  });

  it('removes the staged files of a killed process', async () => {
    await (await FencedDirectory.open(root, { lock: 'r' })).close();
    writeFileSync(join(root, '.holdfast/stage/999999999-abc'), 'left');
    await (await FencedDirectory.open(root, { lock: 'r' })).close();
    expect(await readdir(join(root, '.holdfast/stage'))).toEqual([]);
  });

  it('reports missing staged content as damage, not as applied', async () => {
    const crashing = await FencedDirectory.open(root, {
      lock: 'r',
      onStep: (step) => {
        if (step === 'marked') throw new Error('crash');
      },
    });
    await expect(crashing.write(held(1), 'f', 'x')).rejects.toThrow('crash');
    await crashing.close();
    const stage = join(root, '.holdfast/stage');
    for (const name of readdirSync(stage)) rmSync(join(stage, name));
    await expect(FencedDirectory.open(root, { lock: 'r' })).rejects.toMatchObject({
      code: 'corrupt',
    });
  });

  it('changes nothing when staged content was removed before the commit', async () => {
    const stage = join(root, '.holdfast/stage');
    await using directory = await FencedDirectory.open(root, {
      lock: 'r',
      onStep: (step) => {
        if (step !== 'staged') return;
        for (const name of readdirSync(stage)) rmSync(join(stage, name));
      },
    });
    const write = directory.write(held(1), 'f', 'x');
    await expect(write).rejects.toMatchObject({ code: 'unavailable', outcome: 'rejected' });
    expect(await directory.mark()).toBe(0);
    expect(await files()).toEqual([]);
  });

  it('refuses an invented token of 2^52 if seals are required, and still admits real ones', async () => {
    const keys = sealKeySet([generateSealKey('k')]);
    const seal = { keys, required: true };
    await using directory = await FencedDirectory.open(root, { seal, lock: 'disk' });
    await expect(directory.write(held(2 ** 52), 'f', 'x')).rejects.toMatchObject({
      code: 'token-unsealed',
    });
    const claims = { tenant: '', resource: 'disk', holder: 'h', expiresAtMs: Date.now() + 60_000 };
    await directory.write(sealToken(keys, { ...claims, token: 3 }), 'f', 'sealed');
    expect(await content('f')).toBe('sealed');
  });
});

/** Tries to change `b`, which is a mount point, after `a`. Then changes `a` alone. */
const MOUNTED = `
const [, guard, directory] = process.argv;
const { FencedDirectory } = await import(guard);
const fenced = await FencedDirectory.open(directory, { lock: 'r' });
const changes = ['a', 'b'].map((path) => ({ type: 'write', path, data: 'new' }));
await fenced.commit({ lock: 'r', token: 1 }, changes).catch(({ code }) => console.log(code));
await fenced.write({ lock: 'r', token: 2 }, 'a', 'next');
await fenced.close();
`;

it.skipIf(process.getuid?.() !== 0)('refuses to replace a file that is mounted alone', () => {
  for (const name of ['a', 'b', 'outside']) writeFileSync(join(root, name), 'old');
  const script = 'mount --bind "$0/outside" "$0/b" && "$@"';
  const flags = ['--input-type=module', '--eval', MOUNTED];
  const program = [process.execPath, ...flags, bundled('src/guard/file/index.ts'), root];
  const ran = spawnSync('unshare', ['--mount', 'sh', '-c', script, root, ...program]);
  expect(`${ran.stdout}${ran.stderr}`).toBe('invalid-argument\n');
  expect(readFileSync(join(root, 'a'), 'utf8')).toBe('next');
});

/** Opens the directory again and again, and writes a new file each time. Prints the names. */
const WRITER = `
const [, guard, directory, name] = process.argv;
const { FencedDirectory } = await import(guard);
for (let i = 0; i < 12; i++) {
  const fenced = await FencedDirectory.open(directory, { lock: 'r' });
  const files = Array.from({ length: 4 }, (_, k) => [name, i, k].join('-'));
  await Promise.all(files.map((file) => fenced.write({ lock: 'r', token: 1 }, file, file)));
  console.log(files.join('\\n'));
  await fenced.close();
}
`;

describe.skipIf(process.getuid?.() !== 0)('a fenced directory that two containers share', () => {
  it('keeps every acknowledged write', async () => {
    const written = await Promise.all(
      ['a', 'b'].map(async (name, i) => {
        const flags = ['--input-type=module', '--eval', WRITER];
        const guard = bundled('src/guard/file/index.ts');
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
