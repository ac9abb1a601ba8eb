/**
 * A stale write, in a minute: a process is paused while it holds a lock, another process gets the lock,
 * and then the first one resumes and writes.
 *
 * The processes "anna" and "ben" deposit money in one account, a file, under the same lock. Anna's
 * process is paused between its last check of the lock and its write. No check in the process can close
 * this gap. Its write comes after Ben's, but was computed before it. The example runs twice: with a
 * guard at the file and without.
 */

import { type ChildProcess, fork } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Context, Report, Results, Story } from '../scripts/experiment.ts';
import { type Files, guardFiles } from '../src/guard/file/index.ts';
import { connect, type Grant, HoldfastError } from '../src/index.ts';
import { plainFiles } from './support/plain-files.ts';

const TTL_MS = 1_000;
const START = 100;
/** The file whose existence ends the pause. */
const RESUMED = 'resumed';
const DEPOSITS = { anna: 30, ben: 50 } as const;
type Name = keyof typeof DEPOSITS;

/** The steps that a worker reports. */
type Step = 'ready' | 'about to write' | 'wrote' | 'refused' | 'done';
interface Message {
  readonly step: Step;
  readonly token?: number;
  readonly detail?: string;
}

export const story: Story = {
  about: 'a paused holder resumes and writes: refused by a guard; without one, a deposit is lost',
  async run(context) {
    context.log(
      'anna deposits 30 and ben 50, each under the lock "account". Its lease lasts 1 s without',
    );
    context.log('renewal. The account starts at 100, so 180 is right.\n');
    const guarded = await runOnce(context, true);
    const unguarded = await runOnce(context, false);
    const ok = guarded.lost === 0 && guarded.refused === 1 && unguarded.lost > 0;
    const results = ({ balance, lost, refused }: Outcome): Results => ({
      'balance at the end': balance,
      'deposits lost': lost,
      'stale writes refused': refused,
    });
    return { ok, results: results(guarded), control: results(unguarded) } satisfies Report;
  },
};

interface Outcome {
  readonly balance: number;
  readonly lost: number;
  readonly refused: number;
}

async function runOnce(context: Context, guarded: boolean): Promise<Outcome> {
  const folder = join(context.scratch, guarded ? 'guarded' : 'unguarded');
  mkdirSync(join(folder, 'account'), { recursive: true });
  writeFileSync(join(folder, 'account', 'balance'), String(START));
  const say = (line: string): void => context.log(`  ${line}`);
  context.log(guarded ? 'With a guard at the file:' : '\nWithout a guard:');
  // Opens the directory first, so that the paused worker is not its owner.
  await using _owner = await connect(join(folder, 'locks'));
  const anna = new Worker('anna', folder, guarded, context);
  const ben = new Worker('ben', folder, guarded, context);
  await Promise.all([anna.receive('ready'), ben.receive('ready')]);

  anna.send('deposit');
  const { token } = await anna.receive('about to write');
  anna.stop();
  say(`anna gets the lock with token ${token}, reads ${START}, and is paused before the write`);
  ben.send('deposit');
  const after = await ben.receive('wrote');
  say(
    `anna's lease expires; ben gets token ${after.token}, reads ${START}, writes ${after.detail}`,
  );
  await ben.receive('done');
  writeFileSync(join(folder, RESUMED), '');
  anna.resume();
  const late = await anna.receive('wrote', 'refused');
  say(`anna resumes and writes ${START + DEPOSITS.anna}: ${describeOutcome(late)}`);
  if (late.step === 'refused') {
    const again = await anna.receive('wrote');
    say(
      `anna takes the lock again with token ${again.token}, reads again and writes ${again.detail}`,
    );
  }
  await anna.receive('done');
  const balance = read(folder);
  const wanted = START + DEPOSITS.anna + DEPOSITS.ben;
  return { balance, lost: balance === wanted ? 0 : 1, refused: late.step === 'refused' ? 1 : 0 };
}

function describeOutcome(late: Message): string {
  return late.step === 'refused' ? `refused, ${late.detail}` : "done, and ben's deposit is gone";
}

function read(folder: string): number {
  return Number(readFileSync(join(folder, 'account', 'balance'), 'utf8'));
}

/** A worker process, controlled by the example. */
class Worker {
  readonly #child: ChildProcess;
  readonly #messages: Message[] = [];
  #listener = (): void => {};

  constructor(name: Name, folder: string, guarded: boolean, context: Context) {
    const env = { ...process.env, FOLDER: folder, NAME: name, GUARDED: guarded ? 'yes' : '' };
    this.#child = fork(fileURLToPath(import.meta.url), ['worker'], { env });
    this.#child.on('message', (message: Message) => {
      this.#messages.push(message);
      this.#listener();
    });
    this.#child.once('exit', () => {
      this.#messages.push({ step: 'done', detail: 'the process ended' });
      this.#listener();
    });
    context.cleanup(() => this.#child.kill('SIGKILL'));
  }

  /** Waits for the next message, which must report one of these steps. */
  async receive(...steps: readonly Step[]): Promise<Message> {
    while (this.#messages.length === 0) {
      await new Promise<void>((resolve) => {
        this.#listener = resolve;
      });
    }
    const message = this.#messages.shift()!;
    if (steps.includes(message.step)) return message;
    throw new Error(
      `expected ${steps.join(' or ')}, received ${message.step}: ${message.detail ?? ''}`,
    );
  }

  send(order: string): void {
    this.#child.send({ order });
  }

  stop(): void {
    this.#child.kill('SIGSTOP');
  }

  resume(): void {
    this.#child.kill('SIGCONT');
  }
}

/** The program of a worker. An application would contain this part. */
async function work(folder: string, name: Name, guarded: boolean): Promise<void> {
  const hf = await connect(join(folder, 'locks'), { ttl: TTL_MS, holder: name });
  const account = guarded
    ? await guardFiles(join(folder, 'account'), { hf, lock: 'account' })
    : undefined;
  const report = (step: Step, detail?: string, token?: number): void => {
    process.send?.({ step, detail, token } satisfies Message | object);
  };
  const deposit = (pause: boolean): Promise<void> => {
    const add = async (dir: Pick<Files, 'read' | 'write'>, grant: Grant): Promise<void> => {
      const balance = String(Number(await dir.read('balance')) + DEPOSITS[name]);
      grant.ensureHeld();
      if (pause) {
        report('about to write', undefined, grant.token);
        waitUntilResumed(folder);
      }
      await dir.write('balance', balance);
      report('wrote', balance, grant.token);
    };
    if (account) return account.withLock('account', add);
    return hf.lock('account').run((grant) => add(plainFiles(join(folder, 'account')), grant));
  };
  report('ready');
  await receiveOrder();
  try {
    await deposit(name === 'anna');
  } catch (error) {
    // After the pause `run` rejects, because the grant was lost. An unguarded write has still happened.
    if (!HoldfastError.is(error)) throw error;
    if (error.code === 'stale') {
      report('refused', error.message);
      await deposit(false);
    }
  }
  report('done');
  await account?.close();
  await hf.close();
}

/**
 * Waits between the last check of the lock and the write. The process is stopped here, and goes on when
 * the example has resumed it.
 */
function waitUntilResumed(folder: string): void {
  const clock = new Int32Array(new SharedArrayBuffer(4));
  while (!existsSync(join(folder, RESUMED))) Atomics.wait(clock, 0, 0, 5);
}

function receiveOrder(): Promise<void> {
  return new Promise((resolve) => {
    process.on('message', (message: { readonly order?: string }) => message.order && resolve());
  });
}

if (process.argv[2] === 'worker') {
  const { FOLDER = '', NAME = 'anna', GUARDED } = process.env;
  await work(FOLDER, NAME as Name, GUARDED === 'yes');
}
