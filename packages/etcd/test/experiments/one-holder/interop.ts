/**
 * Shares a lock and an election between `etcdctl` and our client on a real etcd.
 *
 * Two workers on each side increment a counter in a file 50 times each, pausing between the read
 * and the write. Only the lock or the election keeps them from overlapping. The control uses
 * neither, and loses increments.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { startEtcd } from '#support/servers/etcd.ts';
import type { Context, Experiment, Report } from '../../../../../scripts/experiment.ts';
import { locate } from '../../../../../scripts/packages.mjs';
import { connect, type LockClient } from '../../../../holdfast/src/client/client.ts';

const SIDES = 2;
const EACH = 50;
const TOTAL = 2 * SIDES * EACH;
/** The time between reading the number and writing it back. */
const WORK_MS = 4;

type Increment = (side: number, round: number) => Promise<void>;

interface Outcome {
  readonly total: number;
  /** How many times the lock passed between `etcdctl` and our client. */
  readonly turns: number;
}

export const experiment: Experiment = {
  about: 'etcdctl and Holdfast share a lock and an election without losing any of 200 increments',
  needs: { etcd: 'etcd-server', etcdctl: 'etcd-client' },
  async run(context): Promise<Report> {
    const server = await startEtcd();
    context.cleanup(() => server.stop());
    const client = await connect(`etcd://${new URL(server.url).host}`, { ttl: 10_000 });
    context.cleanup(() => client.close());
    const contest = new Contest(context, server.url);
    const locked = await contest.contend('lock', contest.theirLock(), contest.ourLock(client));
    const elected = await contest.contend(
      'elect',
      contest.theirElect(client),
      contest.ourElect(client),
    );
    const free = await contest.contend('neither', contest.theirs(), contest.ours());
    const broke = free.total < TOTAL;
    return {
      ok:
        broke &&
        locked.total === TOTAL &&
        elected.total === TOTAL &&
        locked.turns > 1 &&
        elected.turns > 1 &&
        contest.leadersUnseen === 0,
      results: {
        increments: TOTAL,
        'counted under the lock': locked.total,
        'lock: handoffs between the two': locked.turns,
        'counted under the election': elected.total,
        'election: handoffs between the two': elected.turns,
        'leaders of etcdctl that we did not see': contest.leadersUnseen,
      },
      control: { broke, 'counted without either': free.total },
    };
  },
};

class Contest {
  leadersUnseen = 0;
  readonly #context: Context;
  readonly #endpoint: string;
  #number = '';
  #log = '';

  constructor(context: Context, endpoint: string) {
    this.#context = context;
    this.#endpoint = endpoint;
  }

  async contend(name: string, theirs: Increment, ours: Increment): Promise<Outcome> {
    this.#number = join(this.#context.scratch, `${name}.number`);
    this.#log = join(this.#context.scratch, `${name}.log`);
    writeFileSync(this.#number, '0');
    writeFileSync(this.#log, '');
    const run = async (increment: Increment, side: number): Promise<void> => {
      for (let round = 0; round < EACH; round++) await increment(side, round);
    };
    const sides = Array.from({ length: SIDES }, (_, side) => [run(theirs, side), run(ours, side)]);
    await Promise.all(sides.flat());
    const holders = readFileSync(this.#log, 'utf8').trim().split('\n');
    const total = Number(readFileSync(this.#number, 'utf8'));
    const turns = holders.filter((one, i) => i > 0 && one !== holders[i - 1]).length;
    this.#context.log(`${name}: ${holders.length} increments, ${total} counted, ${turns} handoffs`);
    return { total, turns };
  }

  theirLock(): Increment {
    return async () =>
      await waitForExit(this.#etcdctl('lock', 'interop/lock', '--', ...this.#script()));
  }

  ourLock(client: LockClient): Increment {
    return async () => await client.withLock('interop/lock', () => this.#increment('ours'));
  }

  /**
   * Returns an increment that runs while `etcdctl elect` is the leader. That command can't run a
   * script, so this process increments the number for it and then interrupts it.
   */
  theirElect(client: LockClient): Increment {
    return async (side, round) => {
      const proposal = `etcdctl-${side}-${round}`;
      const child = this.#etcdctl('elect', 'interop/elect', proposal);
      await waitForOutput(child, proposal);
      const leader = await client.election('interop/elect').leader();
      if (leader?.value !== proposal) this.leadersUnseen++;
      await this.#increment('etcdctl');
      child.kill('SIGINT');
      await waitForExit(child);
    };
  }

  ourElect(client: LockClient): Increment {
    return async () => {
      await client.election('interop/elect').run(() => this.#increment('ours'), { value: 'ours' });
    };
  }

  theirs(): Increment {
    return async () => {
      const [command = 'sh', ...args] = this.#script();
      await waitForExit(this.#spawn(command, args));
    };
  }

  ours(): Increment {
    return () => this.#increment('ours');
  }

  async #increment(side: string): Promise<void> {
    const number = Number(readFileSync(this.#number, 'utf8'));
    await pause(WORK_MS);
    writeFileSync(this.#number, String(number + 1));
    writeFileSync(
      this.#log,
      `${side}
`,
      { flag: 'a' },
    );
  }

  /** Returns a shell command that increments the number. */
  #script(): readonly string[] {
    const script = 'n=$(cat "$0"); sleep 0.004; printf %s $((n + 1)) > "$0"; echo etcdctl >> "$1"';
    return ['sh', '-c', script, this.#number, this.#log];
  }

  #etcdctl(...args: string[]): ChildProcess {
    return this.#spawn(locate('etcdctl') ?? 'etcdctl', ['--endpoints', this.#endpoint, ...args]);
  }

  #spawn(command: string, args: readonly string[]): ChildProcess {
    const env = { ...process.env, ETCDCTL_API: '3' };
    const child = spawn(command, args, { env, stdio: ['ignore', 'pipe', 'pipe'] });
    this.#context.cleanup(() => child.kill('SIGKILL'));
    return child;
  }
}

async function waitForOutput(child: ChildProcess, word: string): Promise<void> {
  let output = '';
  for await (const chunk of child.stdout!.iterator({ destroyOnReturn: false })) {
    output += String(chunk);
    if (output.includes(word)) return;
  }
  throw new Error(`etcdctl exited without becoming leader: ${output}`);
}

async function waitForExit(child: ChildProcess): Promise<void> {
  let stderr = '';
  child.stderr?.on('data', (chunk) => {
    stderr += String(chunk);
  });
  child.stdout?.resume();
  if (child.exitCode === null && child.signalCode === null) await once(child, 'close');
  if (child.exitCode !== 0) throw new Error(`the process exited with ${child.exitCode}: ${stderr}`);
}
