/**
 * `count.mjs guarded|plain ROUNDS [KILL_ROUND]`: increments a counter in two files and a log, under
 * a lock. In round `KILL_ROUND`, the process is killed after writing the first file.
 */
import { appendFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { connect } from 'holdfast';
import { guardFiles } from 'holdfast/guard/file';

const [mode, rounds, killRound] = process.argv.slice(2);
const folder = resolve(mode);
let changesUntilKill = Number.POSITIVE_INFINITY;
function beforeChange() {
  if (changesUntilKill-- === 0) process.kill(process.pid, 'SIGKILL');
}

const plain = {
  read: (path) => readFileSync(resolve(folder, path), { flag: 'a+' }),
  commit(changes) {
    for (const { type, path, data } of changes) {
      beforeChange();
      (type === 'write' ? writeFileSync : appendFileSync)(resolve(folder, path), data);
    }
  },
};

async function count(dir, isKilled) {
  const first = Number((await dir.read('first')) ?? 0) + 1;
  const second = Number((await dir.read('second')) ?? 0) + 1;
  if (isKilled) changesUntilKill = 1;
  await dir.commit([
    { type: 'write', path: 'first', data: String(first) },
    { type: 'write', path: 'second', data: String(second) },
    { type: 'append', path: 'log', data: `${first}\n` },
  ]);
}

// Use an absolute path, to test one with a drive letter and backslashes.
const locks = await connect(`${folder}-locks`);
const onStep = (step) => step === 'applying' && beforeChange();
mkdirSync(folder, { recursive: true });
const files =
  mode === 'guarded' ? await guardFiles(folder, { locks, lock: 'count', onStep }) : undefined;
for (let round = 1; round <= Number(rounds); round++) {
  const work = (dir) => count(dir, round === Number(killRound));
  await (files ? files.withLock('count', work) : locks.withLock('count', () => work(plain)));
}
await files?.close();
await locks.close();
