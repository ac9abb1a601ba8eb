/** Sets up an isolated Wine environment with conda-forge's Node.js for Windows. */
import { execFile, execFileSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join, resolve } from 'node:path';
import type { Context } from '../../../../scripts/experiment.ts';

export const WINE = '/usr/lib/wine/wine64';
export const PROGRAMS = resolve('test/experiments/portable/windows/programs');
const SERVER = '/usr/lib/wine/wineserver';
const NODE = resolve('.cache/node-for-windows');
const PROGRAM_MS_MAX = 180_000;

export interface Wine {
  /** The folder that is `C:\`. */
  readonly drive: string;
  readonly env: NodeJS.ProcessEnv;
  /** The arguments of `WINE` that precede a Windows command. */
  readonly launcher: readonly string[];
  /** Runs Node.js. Resolves with undefined, or with the error output. */
  node(cwd: string, ...args: string[]): Promise<string | undefined>;
}

export function startWine({ scratch, cleanup }: Context): Wine {
  installNode();
  const prefix = join(scratch, 'wine');
  const drive = join(prefix, 'drive_c');
  // The variables of `npm run` would give the npm for Windows the paths of Linux.
  const env = {
    PATH: process.env.PATH,
    HOME: scratch,
    LANG: 'C.UTF-8',
    WINEPREFIX: prefix,
    WINEDEBUG: '-all',
    WINEDLLOVERRIDES: 'taskkill.exe=n',
    WINEPATH: 'C:\\Program Files\\nodejs;C:\\tools',
    npm_config_offline: 'true',
    npm_config_update_notifier: 'false',
  };
  const quietly = { env, stdio: 'ignore', timeout: PROGRAM_MS_MAX } as const;
  mkdirSync(prefix);
  // Otherwise Wine's services would start again with a later program, and keep its pipes open.
  execFileSync(SERVER, ['--persistent'], quietly);
  // This ends only the processes of this prefix.
  cleanup(() => execFileSync(SERVER, ['--kill'], quietly));
  execFileSync(WINE, ['winecfg', '-v', 'win10'], quietly);
  copyNode(join(drive, 'Program Files/nodejs'));
  cpSync(join(PROGRAMS, 'relay.cjs'), join(drive, 'tools/relay.cjs'));
  replaceTaskkill(drive);
  const launcher = ['node', 'C:/tools/relay.cjs'];
  const node: Wine['node'] = (cwd, ...args) =>
    new Promise((done) => {
      const options = { cwd, env, timeout: PROGRAM_MS_MAX, killSignal: 'SIGKILL' } as const;
      execFile(WINE, [...launcher, 'node', ...args], options, (error) => done(error?.message));
    });
  return { drive, env, launcher, node };
}

function installNode(): void {
  if (existsSync(join(NODE, 'node.exe'))) return;
  console.error(`installing Node.js for Windows into ${NODE} …`);
  // Node.js 26 crashes on startup under Wine 8.
  const source = ['--channel', 'conda-forge', '--platform', 'win-64', 'nodejs=22'];
  execFileSync('micromamba', ['create', '--yes', '--quiet', '--prefix', NODE, ...source]);
}

function copyNode(folder: string): void {
  cpSync(NODE, folder, { recursive: true });
  // Unlike Windows, Wine prints the comment with which these files begin.
  for (const file of [join(folder, 'npm.cmd'), join(folder, 'npx.cmd')]) {
    writeFileSync(file, readFileSync(file, 'utf8').replace(/^::.*\s+/, ''));
  }
}

/** Node.js takes the place of taskkill.exe. It reads the first argument, `/pid`, as the script `C:\pid.js`. */
function replaceTaskkill(drive: string): void {
  const taskkill = join(drive, 'windows/system32/taskkill.exe');
  rmSync(taskkill);
  symlinkSync(join(NODE, 'node.exe'), taskkill);
  cpSync(join(PROGRAMS, 'taskkill.cjs'), join(drive, 'pid.js'));
}
