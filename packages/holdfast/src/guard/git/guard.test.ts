/** Guards branches of real git repositories. */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { MAIN } from '../../../../../test/support/servers/holdfast.ts';

// Processes start slowly on a busy machine.
vi.setConfig({ testTimeout: 300_000 });

const AUTHOR = ['-c', 'user.name=Ada', '-c', 'user.email=ada@example.com'];
const COMMIT = ['commit', '-q', '--allow-empty', '-m'];

let directory = '';
let repository = '';
let child: ChildProcess | undefined;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'holdfast-git-'));
  repository = join(directory, 'repository');
  git(['init', '-q', '-b', 'main', repository], { cwd: directory });
  for (const message of ['first', 'second']) git([...COMMIT, message]);
});

afterEach(() => {
  child?.kill('SIGKILL');
  child = undefined;
  rmSync(directory, { recursive: true, force: true });
});

interface Place {
  readonly token?: number;
  readonly cwd?: string;
}

interface Ran {
  readonly code: number | null;
  readonly out: string;
  readonly said: string;
}

/** With a token, the environment is that of a command under `holdfast run main`. */
function environment(token?: number): NodeJS.ProcessEnv {
  const { HOLDFAST_GRANT: _, ...env } = process.env;
  const own = token && { HOLDFAST_GRANT: JSON.stringify({ lock: 'main', token }) };
  return { ...env, ...own, GIT_CONFIG_GLOBAL: '/dev/null', HOLDFAST_URL: join(directory, 'locks') };
}

function run(program: string, args: readonly string[], { token, cwd = repository }: Place): Ran {
  const result = spawnSync(program, args, { cwd, env: environment(token), encoding: 'utf8' });
  return { code: result.status, out: result.stdout.trim(), said: result.stderr };
}

const git = (args: readonly string[], place: Place = {}): Ran =>
  run('git', [...AUTHOR, ...args], place);
const holdfast = (...args: string[]): Ran => run(process.execPath, [MAIN, ...args], {});
const tip = (): string => git(['log', '-1', '--format=%s', 'main']).out;

test('a stale holder cannot change the branch, also not from another worktree or clone', () => {
  const [worktree, clone] = [join(directory, 'worktree'), join(directory, 'clone')];
  git(['checkout', '-q', '-b', 'side']);
  git([...COMMIT, 'side']);
  git(['checkout', '-q', 'main']);
  git(['worktree', 'add', '-q', '-f', worktree, 'main']);
  git(['clone', '-q', repository, clone]);
  git([...COMMIT, 'pushed'], { cwd: clone });
  for (const name of ['denyCurrentBranch', 'denyDeleteCurrent']) {
    git(['config', `receive.${name}`, 'ignore']);
  }

  expect(git([...COMMIT, 'control: unguarded'], { token: 33 }).code).toBe(0);
  expect(holdfast('guard', 'git', 'main').out).toContain('holdfast run main -- git');
  expect(git([...COMMIT, 'newest'], { token: 34 }).code).toBe(0);
  const push = ['push', '-f', 'origin', 'HEAD:main'];
  const late: readonly (readonly [string[], string])[] = [
    [[...COMMIT, 'late'], worktree],
    [['merge', '-q', '--no-edit', 'side'], worktree],
    [['branch', '-m', 'main', 'renamed'], repository],
    [push, clone],
    [['push', 'origin', ':main'], clone],
  ];
  git(['pack-refs', '--all']);
  for (const [args, cwd] of late) {
    expect(git(args, { token: 33, cwd }).said).toContain('stale: token 33 < mark 34');
  }
  expect(tip()).toBe('newest');
  expect(git(push, { token: 35, cwd: clone }).code).toBe(0);
  expect(tip()).toBe('pushed');
});

test('a holder can refuse earlier ones before it reads the branch', () => {
  holdfast('guard', 'git', 'main');
  const show = ['update-ref', 'refs/heads/main', 'main'];
  expect(git([...COMMIT, 'first'], { token: 33 }).code).toBe(0);
  expect(git(show).code).toBe(0);
  expect(git([...COMMIT, 'control: 34 has shown nothing'], { token: 33 }).code).toBe(0);
  expect(git(show, { token: 34 }).code).toBe(0);
  expect(git([...COMMIT, 'late'], { token: 33 }).said).toContain('stale: token 33 < mark 34');
  expect(git(show, { token: 33 }).code).toBe(0);
});

test('a branch needs its lock to change, to vanish or to be renamed, but not to be packed', () => {
  holdfast('guard', 'git', 'main', '--lock', 'release/{name}');
  const refused = expect.stringContaining('holdfast run release/main -- git');
  expect(git([...COMMIT, 'without a lock']).said).toEqual(refused);
  git(['checkout', '-q', '-b', 'other']);
  expect(git([...COMMIT, 'on a branch without a guard']).code).toBe(0);
  for (const pack of [
    ['reset', '-q', '--hard'],
    ['pack-refs', '--all'],
    ['gc', '-q'],
  ]) {
    expect(git(pack)).toMatchObject({ code: 0, said: '' });
  }
  expect(git(['branch', '-D', 'main']).said).toEqual(refused);
  expect(git(['branch', '-m', 'main', 'renamed']).said).toEqual(refused);
  expect(tip()).toBe('second');
  const grant = holdfast('run', 'release/main', '--', 'git', 'branch', '-D', 'main');
  expect(grant).toMatchObject({ code: 0 });
});

test('while a change is decided no other one begins, and after a crash the mark stays', async () => {
  holdfast('guard', 'git', 'main');
  child = spawn('git', ['update-ref', '--stdin'], {
    cwd: repository,
    env: environment(34),
    stdio: ['pipe', 'pipe', 'ignore'],
  });
  child.stdin!.write('start\nupdate refs/heads/main HEAD~\nprepare\n');
  let answers = '';
  for await (const part of child.stdout!) {
    answers += part;
    if (answers.includes('prepare: ok')) break;
  }
  expect(git([...COMMIT, 'newer'], { token: 35 }).said).toContain('File exists');
  child.kill('SIGKILL');
  await once(child, 'exit');
  // As git advises after a crash.
  for (const name of ['HEAD', 'refs/heads/main']) rmSync(join(repository, `.git/${name}.lock`));
  expect(git([...COMMIT, 'older'], { token: 33 }).said).toContain('stale: token 33 < mark 34');
  expect(git([...COMMIT, 'newer'], { token: 35 }).code).toBe(0);
});

test('keeps a hook that exists, and refuses hooks that other worktrees do not have', () => {
  const [hooks, log] = [join(directory, 'hooks'), join(directory, 'log')];
  mkdirSync(hooks);
  const hook = join(hooks, 'reference-transaction');
  writeFileSync(hook, `#!/bin/sh\necho "$1 $(grep -c refs/heads/main)" >> '${log}'\n`);
  chmodSync(hook, 0o755);
  git(['config', 'core.hooksPath', hooks]);
  for (const branch of ['main', 'release']) expect(holdfast('guard', 'git', branch).code).toBe(0);
  expect(git([...COMMIT, 'x']).code).toBe(128);
  expect(git([...COMMIT, 'x'], { token: 33 }).code).toBe(0);
  // Later versions of git report more, but not about this branch.
  const calls = readFileSync(log, 'utf8').match(/^.*(?= 1$)/gm);
  expect(calls).toEqual(['prepared', 'aborted', 'prepared', 'committed']);
  writeFileSync(hook, '#!/bin/sh\n');
  expect(holdfast('guard', 'git', 'main').said).toContain('join them');
  git(['config', 'core.hooksPath', '.husky']);
  expect(holdfast('guard', 'git', 'main').said).toContain('make it an absolute path');
});

test('a lock with an unknown placeholder is refused, and no branch is guarded', () => {
  const { code, said } = holdfast('guard', 'git', 'main', '--lock', 'git/{branch}');
  expect(code).not.toBe(0);
  expect(said).toContain('{branch} in "git/{branch}" is not known; write {name}');
  expect(git(['config', 'holdfast.main.lock']).out).toBe('');
});
