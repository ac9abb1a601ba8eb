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
  /** The Linux folder that Wine uses as `C:\`. */
  readonly drive: string;
  readonly env: NodeJS.ProcessEnv;
  /** The arguments to pass to `WINE` before a Windows command. */
  readonly launcher: readonly string[];
  /** Runs Node.js for Windows, and returns its error output if it fails. */
  node(cwd: string, ...args: string[]): Promise<string | undefined>;
}

export function startWine({ scratch, cleanup }: Context): Wine {
  installNode();
  const prefix = join(scratch, 'wine');
  const drive = join(prefix, 'drive_c');
  // Don't inherit our environment, because the variables from `npm run` would give Linux paths to
  // the Windows npm.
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
  // Keep Wine's services running. Otherwise, a later program would restart them, and they'd keep
  // its pipes open.
  execFileSync(SERVER, ['--persistent'], quietly);
  // This only kills the processes in our own Wine prefix.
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
  // Use Node.js 22, because Node.js 26 crashes on startup under Wine 8.
  const source = ['--channel', 'conda-forge', '--platform', 'win-64', 'nodejs=22'];
  execFileSync('micromamba', ['create', '--yes', '--quiet', '--prefix', NODE, ...source]);
}

function copyNode(folder: string): void {
  cpSync(NODE, folder, { recursive: true });
  // Remove the comment at the top of these batch files, because Wine prints it and Windows doesn't.
  for (const file of [join(folder, 'npm.cmd'), join(folder, 'npx.cmd')]) {
    writeFileSync(file, readFileSync(file, 'utf8').replace(/^::.*\s+/, ''));
  }
}

/**
 * Replaces taskkill.exe with Node.js, which treats the first argument, `/pid`, as the script
 * `C:\pid.js`.
 */
function replaceTaskkill(drive: string): void {
  const taskkill = join(drive, 'windows/system32/taskkill.exe');
  rmSync(taskkill);
  symlinkSync(join(NODE, 'node.exe'), taskkill);
  cpSync(join(PROGRAMS, 'taskkill.cjs'), join(drive, 'pid.js'));
}
