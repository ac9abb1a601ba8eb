/**
 * `holdfast demo`: starts a server in memory and several workers that share a printer, to be watched in the console.
 *
 * Each worker is a process. A button in the console starts them. Then the holder of the printer is paused until its lease has
 * expired and another worker has printed. When it resumes, it has not noticed the pause and prints, and the guard refuses
 * that.
 *
 * Only this command gives buttons to a server, and it takes no store. So the demonstration cannot reach real data.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect, HoldfastError, type LockClient } from 'holdfast';
import { systemClock as clock, systemRandom as random } from 'holdfast/backend';
import { guardFiles } from 'holdfast/guard/file';
import { Command, printMessage, programName, sleep, waitForStopSignal } from 'holdfast/internal';
import { etcdBackend } from '../backend/backend.ts';
import { openKv } from '../kv/open.ts';
import { serve } from '../server/serve.ts';
import { listenOn } from './serve/serve.ts';

const WORKERS = ['ann', 'bob', 'cid'];
const TTL = '3s';
const WORK_MS = { min: 600, max: 1_500 };
/** Long enough for the lease to expire and another worker to print. */
const PAUSE_MS = 6_000;
/** How long a schedule fails, and a lock stays hot. */
const TROUBLE_MS = 20_000;
const HOT = { callersPerClient: 3, holdMs: 100 };

export const command = new Command('demo')
  .description(`watch in the console how a guard refuses a worker that was paused

  holdfast demo                        on 127.0.0.1:2379, until Ctrl-C; stores nothing
  holdfast demo --listen HOST:PORT     on another address`)
  .option('--listen <host:port>', 'the address of the server')
  .handle(({ listen }) => runDemo(listen));

command
  .verb('worker', 'one of the workers', { hidden: true })
  .argument('<name>')
  .argument('<server>')
  .argument('<printer>')
  .handle((values) => runWorker(values.name, values));

async function runDemo(listen: string | undefined): Promise<number> {
  const stopped = waitForStopSignal();
  await using kv = await openKv('memory:');
  const demoButtons = new Map([['Start the demonstration', start]]);
  const open = (holder: string) => connect(etcdBackend(kv), { holder, log: () => {} });
  await using dee = await open('dee');
  await using eve = await open('eve');
  const server = await serve({ kv, listen: listenOn(listen), demoButtons });
  const printer = mkdtempSync(join(tmpdir(), 'holdfast-demo-'));
  let workers: ChildProcess[] = [];

  async function start(): Promise<string> {
    if (process.platform === 'win32') {
      const text = 'the demo pauses its workers with a signal that Windows lacks: run it in WSL';
      throw new HoldfastError('unsupported', text);
    }
    workers = WORKERS.map((name) => startWorker(name, server.url.replace('http', 'etcd'), printer));
    demoButtons.clear();
    demoButtons
      .set('Pause a holder', () => pauseHolder(dee, workers))
      .set('Cause a deadlock', () => causeDeadlock(dee, eve))
      .set('Fail a schedule', failSchedule(dee))
      .set('Make a lock hot', () => makeLockHot(dee, eve));
    pauseHolder(dee, workers).catch(() => {});
    return `Three workers share a printer. One is paused for ${PAUSE_MS / 1_000} s and loses its lock. The overview then shows its refused write.`;
  }

  printMessage([
    `console: ${server.url}/console/`,
    'Open it, and click "Start the demonstration". Ctrl-C stops everything.',
    `This server stores nothing. For one that keeps its data: ${programName()} server run`,
    '',
  ]);
  await stopped;
  // A click during the shutdown must not start workers.
  demoButtons.clear();
  await Promise.all(workers.map(kill));
  rmSync(printer, { recursive: true, force: true });
  await server.drain(1_000);
  return 0;
}

function startWorker(name: string, server: string, printer: string): ChildProcess {
  const own = ['demo', 'worker', name, server, printer];
  const args = [...process.execArgv, process.argv[1]!, ...own];
  return spawn(process.execPath, args, { stdio: ['pipe', 'inherit', 'inherit'] });
}

/** SIGKILL also ends a paused process. */
function kill(worker: ChildProcess): Promise<void> {
  return new Promise((resolve) => {
    if (worker.exitCode !== null || worker.signalCode !== null) resolve();
    worker.once('exit', () => resolve());
    worker.kill('SIGKILL');
  });
}

async function pauseHolder(
  { backend, context: { closed } }: LockClient,
  workers: readonly ChildProcess[],
): Promise<string> {
  let firstPid: number | undefined;
  for await (const [lockRequest] of backend.followHolders('printer', closed)) {
    // The present holder may have printed already, so another one is paused. The first can then take over.
    firstPid ??= lockRequest?.pid;
    const worker = workers.find(({ pid }) => pid === lockRequest?.pid);
    if (!lockRequest || !worker || lockRequest.pid === firstPid) continue;
    await sleep(clock, WORK_MS.min / 2, closed);
    worker.kill('SIGSTOP');
    sleep(clock, PAUSE_MS, closed).then(
      () => worker.kill('SIGCONT'),
      () => {},
    );
    const text = `${lockRequest.holder} is paused while it holds the printer`;
    printMessage(text);
    return `${text}. It tries to print after ${PAUSE_MS / 1_000} s.`;
  }
  return 'The demo has ended.';
}

/** Two transfers lock the same accounts in opposite orders. With `withLock`, one process would notice that and refuse it. */
async function causeDeadlock(one: LockClient, other: LockClient): Promise<string> {
  const transfer = async (locks: LockClient, from: string, to: string): Promise<void> => {
    await using grant = await locks.acquire(from, { waitTimeout: '1s' });
    const { signal } = grant;
    await sleep(clock, WORK_MS.min, signal);
    await locks.withLock(to, () => {}, { signal });
  };
  void Promise.allSettled([
    transfer(one, 'accounts/1', 'accounts/2'),
    transfer(other, 'accounts/2', 'accounts/1'),
  ]);
  return 'The overview shows it in a few seconds. Break one of its locks to end it.';
}

/** Starts a healthy schedule, and returns the button that makes it fail for a while. */
function failSchedule(locks: LockClient): () => Promise<string> {
  let failsUntilMs = 0;
  locks.schedule('invoices', '*/2 * * * * *', () => {
    if (clock.now() < failsUntilMs) throw new Error('the mail server refuses the connection');
  });
  return async () => {
    failsUntilMs = clock.now() + TROUBLE_MS;
    return `"invoices" fails for ${TROUBLE_MS / 1_000} s. The overview shows its error.`;
  };
}

async function makeLockHot(...clients: LockClient[]): Promise<string> {
  const untilMs = clock.now() + TROUBLE_MS;
  const sell = async (locks: LockClient): Promise<void> => {
    while (clock.now() < untilMs)
      await locks.withLock('inventory', ({ signal }) => sleep(clock, HOT.holdMs, signal));
  };
  const callers = clients.flatMap((locks) => Array<LockClient>(HOT.callersPerClient).fill(locks));
  void Promise.allSettled(callers.map(sell));
  return `${callers.length} callers compete for "inventory" for ${TROUBLE_MS / 1_000} s. The overview shows it in a few seconds.`;
}

async function runWorker(
  holder: string,
  { server, printer }: { readonly server: string; readonly printer: string },
): Promise<number> {
  // Standard input ends with the demo, even if the demo is killed. The worker then resumes any paused worker and exits.
  process.stdin.resume().once('end', () => {
    process.kill(0, 'SIGCONT');
    process.exit(0);
  });
  // Without a log, each worker would warn of its waits.
  const locks = await connect(server, { holder, ttl: TTL, log: () => {} });
  const pages = await guardFiles(printer, { locks, lock: 'printer' });
  const printPage = (): Promise<void> =>
    pages.withLock('printer', async (dir) => {
      await sleep(clock, random.integer(WORK_MS.min, WORK_MS.max));
      await dir.write('page.txt', `printed by ${holder}\n`);
    });
  const lead = (): Promise<void> =>
    locks
      .election('chief')
      .run(({ signal }) => sleep(clock, random.integer(9_000, 20_000), signal), { value: holder });
  locks.schedule('report', '*/10 * * * * *', () => sleep(clock, WORK_MS.min));
  await Promise.all([printPage, lead].map(repeat));
  return 0;
}

/** Repeats an action for ever. After an error, such as a lost lock, it starts again. */
async function repeat(action: () => Promise<void>): Promise<void> {
  while (true) {
    await action().catch(logRefusal);
    await sleep(clock, random.integer(100, 600));
  }
}

function logRefusal(error: unknown): void {
  const { code, message } = HoldfastError.from(error);
  if (code === 'stale-token') printMessage(`  … resumes and prints: ${message}`);
}
