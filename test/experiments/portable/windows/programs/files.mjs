/**
 * `files.mjs CASE`: tests the directory backend and the file guard where Windows differs from
 * Linux.
 */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { connect } from 'holdfast';
import { guardFiles } from 'holdfast/guard/file';

const [, , name] = process.argv;
const locks = await connect(`./${name}-locks`);
const open = () => guardFiles(name, { locks, lock: 'data' });
const write = (path, data) => ({ type: 'write', path, data });
const read = (path) => fs.readFileSync(`${name}/${path}`, 'utf8');

async function withFiles(work) {
  const files = await open();
  return await files.withLock('data', work).finally(() => files.close());
}

const CASES = {
  'open-reader': () =>
    withFiles(async (dir) => {
      await dir.commit([write('a', 'old'), write('b', 'old')]);
      const reader = fs.openSync(`${name}/b`, 'r');
      const refusal = { code: 'storage-failed', outcome: 'rejected', message: /has it open/ };
      await assert.rejects(dir.write('b', 'new'), refusal);
      await assert.rejects(dir.commit([write('a', 'new'), write('b', 'new')]), refusal);
      assert.deepEqual([read('a'), read('b')], ['old', 'old']);
      setTimeout(() => fs.closeSync(reader), 300);
      await dir.write('b', 'new');
      assert.equal(read('b'), 'new');
    }),

  'deleted-while-open': () =>
    withFiles(async (dir) => {
      const paths = ['log', 'a', 'b'];
      await dir.commit(paths.map((path) => write(path, 'old')));
      const readers = paths.map((path) => fs.openSync(`${name}/${path}`, 'r'));
      await dir.commit([{ type: 'delete', path: 'log' }]);
      await dir.append('log', 'new');
      await assert.rejects(dir.commit([{ type: 'delete', path: 'a' }, write('b', 'new')]), {
        outcome: 'rejected',
      });
      for (const reader of readers) fs.closeSync(reader);
      assert.deepEqual(paths.map(read), ['new', 'old', 'old']);
    }),

  names: () =>
    withFiles(async (dir) => {
      for (const path of ['..\\a', 'C:a', 'C:\\a', 'ab:c', 'a.', 'NUL', 'HOLDFA~1', '.HOLDFAST']) {
        await assert.rejects(dir.write(path, ''), { code: 'invalid-argument' }, path);
      }
    }),

  /**
   * Three guards commit with the same grant, so only the file lock on the high-water marks keeps
   * them from overlapping.
   */
  async 'shared-marks'() {
    const guards = await Promise.all([open(), open(), open()]);
    const inode = () => fs.statSync(`${name}/.holdfast/marks/marks`).ino;
    const append = async (dir) => {
      for (let i = 0; i < 200; i++) await dir.append('log', 'x');
    };
    const before = inode();
    await locks.withLock('data', (grant) =>
      Promise.all(guards.map((one) => one.withFence(grant, append))),
    );
    assert.equal(read('log').length, 600);
    assert.notEqual(inode(), before, 'the marks were replaced while they were open');
    for (const guard of guards) await guard.close();
  },

  async 'interrupted-replacement'() {
    const old = await locks.withLock('data', (grant) => String(grant));
    await withFiles((dir) => dir.write('a', 'new'));
    fs.renameSync(`${name}/.holdfast/marks/marks`, `${name}/.holdfast/marks/marks.ready`);
    const files = await open();
    await assert.rejects(
      files.withFence(old, (dir) => dir.write('a', 'old')),
      { code: 'stale-token' },
    );
    await files.close();
  },

  /**
   * This process owns the directory, but stays blocked while 40 other clients take it over in turn.
   */
  async 'many-owners'() {
    const first = await locks.withLock('data', ({ token }) => token);
    const program = `for (let i = 0; i < 40; i++) {
      const locks = await (await import('holdfast')).connect('./${name}-locks');
      await locks.withLock('data', () => {});
      await locks.close();
    }`;
    execFileSync(process.execPath, ['--input-type=module', '--eval', program]);
    const left = fs.readdirSync(`${name}-locks`);
    assert.ok(left.length < 40, `fewer files than owners: ${left}`);
    assert.ok((await locks.withLock('data', ({ token }) => token)) > first + 40);
  },
};

await CASES[name]();
await locks.close();
