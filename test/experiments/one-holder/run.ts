/**
 * Pauses or kills `holdfast run` while its command is running. The command ignores SIGTERM, but
 * must be dead by the time the next holder gets the lock. In a third of the rounds, libfaketime
 * first shifts the clock by an hour. Every tenth lock uses its own directory, and the rest use
 * etcd.
 *
 * Next, many processes concurrently increment a number in a file under the lock, and every
 * increment must survive.
 *
 * The control starts the same command from a program that only holds the lock. While that program
 * is paused, the command keeps running alongside the next holder.
 */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, readlinkSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { MAIN } from '#support/cli.ts';
import { startEtcd } from '#support/servers/etcd.ts';
import { eventually } from '#support/waiting.ts';
import { connect } from '../../../packages/holdfast/src/client/client.ts';
import { bundled } from '../../../scripts/bundled.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { inParallel } from '../nothing-lost/durability/in-parallel.ts';

export const experiment: Experiment = {
  about: '`holdfast run` kills its command before another process gets the lock',
  needs: { etcd: 'etcd-server', faketime: 'faketime' },
  run,
};

/**
 * How many rounds may be starting at once. More can be in progress, because a round spends most of
 * its time waiting for a lease to expire.
 */
const STARTS_AT_ONCE = 6;
const START_MS_MAX = 600_000;
const HOUR_SECONDS = 3_600;
/** A shell script that records its PID and then runs forever, ignoring SIGTERM. */
const ENDLESS_SCRIPT = `trap '' TERM; echo $$ > new; mv new pid; while :; do sleep 0.5; done`;
const INCREMENT = 'n=$(cat number); sleep 0.01; echo $((n + 1)) > number';

type Fault = 'SIGSTOP' | 'SIGKILL';
/** Starts a program that runs a script while holding the lock named after `directory`. */
type Start = (directory: string, url: string, script: string) => ChildProcess;

interface Round {
  readonly directory: string;
  readonly url: string;
  readonly holder: ChildProcess;
}

async function run(context: Context): Promise<Report> {
  const { scratch, long, cleanup, log } = context;
  const rounds = long ? 200 : 10;
  const etcd = await startEtcd();
  cleanup(() => etcd.stop());
  const url = `etcd://127.0.0.1:${etcd.port}`;
  const control = await begin(context, 'control', url, startWithoutSupervisor);
  const broke = survives(control, 'SIGSTOP');
  const survivors = { SIGSTOP: 0, SIGKILL: 0 };
  const movedClocks = { rounds: 0, survivors: 0 };
  let done = 0;
  const endings: Promise<void>[] = [];
  const numbers = Array.from({ length: rounds }, (_, i) => i);
  await inParallel(
    numbers,
    async (i) => {
      const own = i % 10 === 0 ? join(scratch, `locks-${i}`) : url;
      const movesClock = i % 3 === 0;
      const round = await begin(context, String(i), own, movesClock ? startWithOwnClock : startRun);
      if (movesClock) moveClock(round.directory, i % 2 === 0 ? -HOUR_SECONDS : HOUR_SECONDS);
      const fault = i % 4 < 2 ? 'SIGSTOP' : 'SIGKILL';
      const ending = survives(round, fault).then((isAlive) => {
        if (isAlive) survivors[fault]++;
        if (movesClock) movedClocks.rounds++;
        if (movesClock && isAlive) movedClocks.survivors++;
        if (++done % 20 === 0) log(`${done} rounds, survivors: ${JSON.stringify(survivors)}`);
      });
      endings.push(ending);
    },
    STARTS_AT_ONCE,
  );
  await Promise.all(endings);
  const inEtcd = await countIncrements(context, { name: 'etcd', url }, rounds);
  const own = { name: 'directory', url: join(scratch, 'locks') };
  const inDirectory = await countIncrements(context, own, rounds);
  const isSafe = survivors.SIGSTOP + survivors.SIGKILL === 0;
  return {
    ok: isSafe && inEtcd === rounds && inDirectory === rounds && (await broke),
    results: {
      rounds,
      'alive beside the next holder after SIGSTOP': survivors.SIGSTOP,
      'alive beside the next holder after SIGKILL': survivors.SIGKILL,
      'of these, after the clock was moved': `${movedClocks.survivors} in ${movedClocks.rounds} rounds`,
      'increments by concurrent commands, locks in etcd': `${inEtcd} of ${rounds}`,
      'increments by concurrent commands, locks in a directory': `${inDirectory} of ${rounds}`,
    },
    control: { what: 'SIGSTOP to a program that only holds the lock', broke: await broke },
  };
}

/** Starts a round, and resolves once its command is running. */
async function begin(context: Context, name: string, url: string, start: Start): Promise<Round> {
  const directory = join(context.scratch, name);
  const pidFile = join(directory, 'pid');
  mkdirSync(directory, { recursive: true });
  const holder = start(directory, url, ENDLESS_SCRIPT);
  context.cleanup(() => {
    holder.kill('SIGKILL');
    if (existsSync(pidFile) && isRunning(directory)) process.kill(pidIn(directory), 'SIGKILL');
  });
  const hasEnded = (): boolean => holder.exitCode !== null;
  await eventually(() => hasEnded() || existsSync(pidFile), 'the command', START_MS_MAX);
  if (!hasEnded()) return { directory, url, holder };
  // On a very busy machine, the holder may lose the lock before its command starts, so try again.
  rmSync(pidFile, { force: true });
  context.log(`${name}: ended with ${holder.exitCode} before the fault, and starts again`);
  return await begin(context, name, url, start);
}

/**
 * Injects the fault, and returns whether the command is still alive when the next holder gets the
 * lock.
 */
async function survives({ directory, url, holder }: Round, fault: Fault): Promise<boolean> {
  holder.kill(fault);
  const locks = await connect(url, { waitTimeout: '1h', log: () => {} });
  const next = await locks.acquire(lockOf(directory));
  const isAlive = isRunning(directory);
  await next.release();
  await locks.close();
  return isAlive;
}

function pidIn(directory: string): number {
  return Number(readFileSync(join(directory, 'pid'), 'utf8'));
}

function isRunning(directory: string): boolean {
  try {
    // Check the working directory, because the PID may belong to a zombie or have been reused.
    return readlinkSync(`/proc/${pidIn(directory)}/cwd`) === directory;
  } catch {
    return false;
  }
}

function lockOf(directory: string): string {
  return directory.slice(1);
}

function startRun(directory: string, url: string, script: string, env = process.env): ChildProcess {
  const options = ['--url', url, '--wait-timeout', '1h'];
  const args = [MAIN, 'run', ...options, lockOf(directory), '--', 'sh', '-c', script];
  return spawn(process.execPath, args, {
    cwd: directory,
    env,
    stdio: ['ignore', 'ignore', 'pipe'],
  });
}

/**
 * Returns an environment in which libfaketime shifts the wall clock by the number of seconds in the
 * `clock` file.
 */
function ownClock(directory: string): NodeJS.ProcessEnv {
  return {
    ...process.env,
    // The dynamic linker expands $LIB to this platform's library folder.
    LD_PRELOAD: '/usr/$LIB/faketime/libfaketimeMT.so.1',
    FAKETIME_TIMESTAMP_FILE: join(directory, 'clock'),
    FAKETIME_NO_CACHE: '1',
    FAKETIME_DONT_FAKE_MONOTONIC: '1',
  };
}

function startWithOwnClock(directory: string, url: string, script: string): ChildProcess {
  writeFileSync(join(directory, 'clock'), '+0');
  return startRun(directory, url, script, ownClock(directory));
}

function moveClock(directory: string, seconds: number): void {
  writeFileSync(join(directory, 'clock'), `${seconds > 0 ? '+' : ''}${seconds}`);
  const shownMs = execFileSync(process.execPath, ['-p', 'String(Date.now())'], {
    env: ownClock(directory),
  });
  const movedSeconds = (Number(shownMs) - Date.now()) / 1_000;
  if (Math.abs(movedSeconds - seconds) < 60) return;
  throw new Error('the clock has not moved: install the package libfaketime');
}

function startWithoutSupervisor(directory: string, url: string, script: string): ChildProcess {
  const program = bundled('test/experiments/one-holder/run/without-supervisor.ts');
  const args = [program, url, lockOf(directory), script];
  return spawn(process.execPath, args, { cwd: directory, stdio: 'ignore' });
}

async function countIncrements(
  { scratch, log }: Context,
  { name, url }: { readonly name: string; readonly url: string },
  count: number,
): Promise<number> {
  const directory = join(scratch, `increments-${name}`);
  mkdirSync(directory);
  writeFileSync(join(directory, 'number'), '0');
  const increment = async (): Promise<void> => {
    const child = startRun(directory, url, INCREMENT);
    const errors = text(child.stderr!);
    const [code] = await once(child, 'close');
    if (code !== 0) log(`an increment ended with code ${code}: ${await errors}`);
  };
  const beganMs = performance.now();
  await Promise.all(Array.from({ length: count }, increment));
  const number = Number(readFileSync(join(directory, 'number'), 'utf8'));
  const seconds = Math.round((performance.now() - beganMs) / 1_000);
  log(`${number} of ${count} increments in ${seconds} s, locks: ${name}`);
  return number;
}
