/**
 * Follows a tutorial the way a reader would: saves its files, applies its `diff` blocks, and runs
 * its `sh` blocks. A `text` block must match the entire stdout of the preceding commands.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import { text } from 'node:stream/consumers';
import { replaceOnce } from '#support/replace-once.ts';
import { findBlocks } from '../../../../scripts/markdown.ts';
import { installPacked, pack } from '../../../../scripts/packed.mjs';

const BLOCK_MS_MAX = 180_000;
const INSTALL = /^npm install (\S+\.tgz)(.*)$/m;

export interface Reader {
  readonly folder: string;
  /** Replaces the addresses that the page exports. */
  readonly env: NodeJS.ProcessEnv;
  /** Otherwise the packages are linked from this repository. */
  readonly usesRegistry: boolean;
}

/** Resolves with the first output that differs from the page, or with undefined. Rejects if a command fails. */
export async function followTutorial(page: string, reader: Reader): Promise<string | undefined> {
  let output = '';
  for (const { language, code, file, line } of findBlocks(page)) {
    if (file) writeFileSync(join(reader.folder, file), code);
    else if (language === 'diff') applyDiff(code, reader.folder);
    else if (language === 'sh') output = await runShell(await install(code, reader), reader);
    else if (language !== 'text') throw new Error(`the block in line ${line} cannot be executed`);
    else if (generalize(output) !== generalize(code)) return output.trim();
  }
  return undefined;
}

/** Removes the numbers that differ from run to run. */
function generalize(output: string): string {
  return output.trim().replace(/(?<=token )\d+|[1-9]\d*(?= runs)/g, 'N');
}

function applyDiff(diff: string, folder: string): void {
  const [names, ...changes] = diff.matchAll(/^-(?:-- )?(.*)\n\+(?:\+\+ )?(.*)/gm);
  let code = readFileSync(join(folder, names![1]!), 'utf8');
  for (const [, from, to] of changes) code = replaceOnce(code, from!, to!);
  writeFileSync(join(folder, names![2]!), code);
}

/** Returns the commands that remain to be run. */
async function install(commands: string, { folder, usesRegistry }: Reader): Promise<string> {
  const [, path, specs = ''] = INSTALL.exec(commands) ?? [];
  if (!path) return commands;
  const tarball = await pack();
  if (basename(path) !== basename(tarball)) throw new Error(`${path} is another version`);
  if (usesRegistry) return commands.replace(path, JSON.stringify(tarball));
  await installPacked(folder);
  const link = (from: string, to: string): void =>
    symlinkSync(resolve('node_modules', from), join(folder, 'node_modules', to));
  for (const spec of specs.match(/\S+/g) ?? []) {
    const name = spec.replace(/\b@.*/, '');
    mkdirSync(dirname(join(folder, 'node_modules', name)), { recursive: true });
    link(spec.startsWith('redlock@5') ? 'redlock5' : name, name);
    if (existsSync(`node_modules/.bin/${name}`)) link(`.bin/${name}`, `.bin/${name}`);
  }
  return commands.replace(INSTALL, '');
}

async function runShell(commands: string, { folder, env }: Reader): Promise<string> {
  // A plain `wait` ignores the exit codes of background jobs.
  const script = commands
    .replace(/^export \w+_URL=.*/gm, '')
    .replaceAll(' & ', () => ' & started="$started $!"; ')
    .replace(/; wait$/gm, '; for job in $started; do wait $job; done');
  const shell = spawn('bash', ['-ec', script], {
    cwd: folder,
    env,
    detached: true,
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const timer = setTimeout(() => process.kill(-shell.pid!, 'SIGKILL'), BLOCK_MS_MAX);
  const [output, errors, [code]] = await Promise.all([
    text(shell.stdout),
    text(shell.stderr),
    once(shell, 'close'),
  ]).finally(() => clearTimeout(timer));
  if (code !== 0) throw new Error(`exit code ${code}: ${commands}${output}${errors}`);
  return output;
}
