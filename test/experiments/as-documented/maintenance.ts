/**
 * Runs two replicas of each long-running program in the docs, using the package tarball, and puts
 * their servers through routine maintenance. After each fault:
 *
 * - Both replicas must still be running.
 * - The program must resume within three TTLs and keep going for another TTL. The reported time is
 *   its longest pause after the fault ended, which includes the normal interval of a schedule.
 * - Apart from its ordinary output, each replica may log at most 40 lines and 16 kB.
 *
 * A silenced or hung connection never recovers, so for those faults, the clock starts right away.
 * Finally, the replicas get SIGTERM one after the other. Each must exit with 0, and the second must
 * carry on alone in between.
 *
 * The README's program also runs on MariaDB, MySQL, and MongoDB. They have no standby to fail over to.
 *
 * The other getting-started programs exit as soon as they're done, so `prove tutorials` covers them.
 *
 * The control is the README's program on rc.4, which must crash. It needs the Git history.
 *
 * Select programs with `--only README,jobs`, and print their logs with `--verbose`.
 */
import { join } from 'node:path';
import { eventually } from '#support/waiting.ts';
import { TTL_MS_DEFAULT } from '../../../packages/holdfast/src/client/session/sessions.ts';
import { errorMessage } from '../../../packages/holdfast/src/model/errors.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import {
  type Deployment,
  deploy,
  measureLongestPause,
  type Program,
  type Replica,
  type Servers,
} from './maintenance/deployment.ts';
import {
  installControl,
  installCurrent,
  readControl,
  readPrograms,
} from './maintenance/programs.ts';
import { isProduct, startOther, startPostgresPair, startRedisPair } from './maintenance/servers.ts';

const RECOVERY = { pauseMsMax: 3 * TTL_MS_DEFAULT, steadyMs: TTL_MS_DEFAULT };
/** It's generous because all the programs start at once. */
const STARTUP = { pauseMsMax: 120_000, steadyMs: TTL_MS_DEFAULT };
/** Kubernetes kills a process this long after SIGTERM. */
const GRACE_MS = 30_000;
const LOG_MAX = { lines: 40, bytes: 16_000 };

interface Fault {
  readonly name: string;
  /** The programs on these servers sit this fault out. */
  readonly skips?: readonly Program['faulted'][];
  /** Resolves when the fault has ended. */
  inject(servers: Servers, replicas: readonly Replica[]): unknown;
}

const FAULTS: readonly Fault[] = [
  { name: '2 s restart', inject: (servers) => restart(servers, 2_000) },
  { name: '30 s restart', inject: (servers) => restart(servers, 30_000) },
  {
    name: 'failover',
    skips: ['MariaDB', 'MySQL', 'MongoDB'],
    inject: ({ postgres, redis }) => Promise.all([postgres.failOver(), redis.failOver()]),
  },
  {
    name: 'silence',
    // MongoDB's driver only notices a silent connection after its own timeouts.
    skips: ['MongoDB'],
    // We silence every open connection, because a single one might never be used again.
    inject(_servers, replicas) {
      for (const { endpoint } of replicas) endpoint?.silence();
    },
  },
  {
    name: 'hung connect',
    skips: ['MongoDB'],
    // Closing the open connections forces a new one. A replica that's only waiting for a lock in
    // Redis doesn't use PostgreSQL, so its attempt hangs later, when it takes over.
    inject(_servers, replicas) {
      for (const { endpoint } of replicas) {
        if (!endpoint) continue;
        endpoint.connectionsToHang = 1;
        endpoint.cut();
      }
    },
  },
];

export const experiment: Experiment = {
  about: 'the long-running programs in the docs survive restarts, failovers, and dead connections',
  needs: {
    postgres: 'postgresql',
    psql: 'postgresql',
    'redis-server': 'redis-server',
    mariadbd: 'mariadb-server',
    mongod: 'conda-forge:mongodb',
    git: 'git',
  },
  async run(context) {
    const { servers, trials, control } = await setUp(context);
    const all = [...trials, control];
    await Promise.all(all.map((trial) => trial.start()));
    for (const { name, skips = [], inject } of FAULTS) {
      const affected = all.filter(
        ({ deployment: { program } }) => program.faulted && !skips.includes(program.faulted),
      );
      const replicas = affected.flatMap(({ deployment }) => deployment.replicas);
      await inject(servers, replicas);
      await Promise.all(affected.map((trial) => trial.recoverFrom(name)));
    }
    await Promise.all(all.map((trial) => trial.shutDown()));

    const broke = control.failure?.startsWith('2 s restart: a replica exited') === true;
    return {
      ok: broke && trials.length > 0 && trials.every(({ failure }) => failure === undefined),
      results: Object.fromEntries(trials.map((trial) => [trial.name, trial.summary])),
      control: { broke, [control.name]: control.summary },
    };
  },
};

function restart({ postgres, redis, others }: Servers, downMs: number): Promise<unknown> {
  return Promise.all([postgres, redis, ...others].map((server) => server.restart(downMs)));
}

async function setUp(context: Context) {
  const [current, old] = [join(context.scratch, 'current'), join(context.scratch, 'old')];
  installControl(old);
  await installCurrent(current);
  const startServers = async (): Promise<Servers> => ({
    postgres: await startPostgresPair(context),
    redis: await startRedisPair(context),
    others: [],
  });
  const [faulted, steady] = [await startServers(), await startServers()];
  const begin = async (program: Program, project: string): Promise<Trial> => {
    if (program.note) context.log(`${program.name}: ${program.note}`);
    if (!program.faulted) context.log(`${program.name}: has no server, so it only gets SIGTERM`);
    const database = isProduct(program.faulted)
      ? await startOther(context, program.faulted)
      : undefined;
    if (database) faulted.others.push(database);
    const servers = {
      database,
      postgres: (program.faulted === 'postgres' ? faulted : steady).postgres,
      redis: (program.faulted === 'redis' ? faulted : steady).redis,
    };
    return new Trial(context, await deploy(context, program, { project, servers }));
  };
  const only = String(context.options.only ?? '').split(',');
  const trials: Trial[] = [];
  for (const program of readPrograms()) {
    if (only.some((part) => program.name.includes(part)))
      trials.push(await begin(program, current));
  }
  return { servers: faulted, trials, control: await begin(readControl(), old) };
}

/** Checks one deployment step by step. After a failure, it skips the remaining steps. */
class Trial {
  readonly deployment: Deployment;
  failure: string | undefined;
  readonly #context: Context;
  readonly #results: string[] = [];
  readonly #checkedLines = new Map<Replica, number>();

  constructor(context: Context, deployment: Deployment) {
    this.#context = context;
    this.deployment = deployment;
  }

  get name(): string {
    return this.deployment.program.name;
  }

  get summary(): string {
    return this.failure ? `FAILED at ${this.failure}` : this.#results.join(', ');
  }

  start(): Promise<void> {
    return this.#check('start', () => this.#watch(this.deployment.replicas, STARTUP));
  }

  recoverFrom(fault: string): Promise<void> {
    const { replicas } = this.deployment;
    return this.#check(fault, async () => {
      const pauseMs = await this.#watch(replicas, RECOVERY);
      if (replicas.every(({ endpoint }) => endpoint?.connectionsToHang))
        throw new Error('neither replica tried to connect, so the fault had no effect');
      return pauseMs;
    });
  }

  async shutDown(): Promise<void> {
    const [first, second] = this.deployment.replicas as [Replica, Replica];
    await this.#check('first SIGTERM', () => terminate(first));
    await this.#check('alone', () => this.#watch([second], { ...RECOVERY, steadyMs: 0 }));
    await this.#check('second SIGTERM', () => terminate(second));
  }

  /** Returns the longest pause. If one of the replicas has exited, that's the error to report. */
  #watch(replicas: readonly Replica[], limits: typeof RECOVERY): Promise<number> {
    return measureLongestPause(this.deployment, limits).finally(() => {
      const exited = replicas.find(({ exit }) => exit !== undefined);
      if (exited) throw new Error(`a replica exited with ${exited.exit}`);
    });
  }

  async #check(step: string, measureMs: () => Promise<number>): Promise<void> {
    if (this.failure) return;
    const problems: string[] = [];
    const tookMs = await measureMs().catch((error) => void problems.push(errorMessage(error)));
    const logs = this.deployment.replicas.map((replica) => this.#takeLog(replica));
    const lines = Math.max(...logs.map((log) => log.length));
    const bytes = Math.max(...logs.map((log) => Buffer.byteLength(log.join('\n'))));
    const logged = `logged ${lines} lines (${bytes} bytes)`;
    if (lines > LOG_MAX.lines || bytes > LOG_MAX.bytes) problems.push(`a replica ${logged}`);

    if (problems.length > 0) {
      this.failure = `${step}: ${problems.join(', and ')}`;
      this.#context.log(`${this.name}: ${this.summary}`);
    } else {
      const result = `${step} ${(tookMs! / 1_000).toFixed(1)} s`;
      if (step !== 'start') this.#results.push(result);
      this.#context.log(`${this.name}: ${result}, ${logged}`);
    }
    if (this.failure || this.#context.options.verbose) this.#print(logs);
  }

  /** Returns what the replica has logged since the previous step, without its ordinary output. */
  #takeLog(replica: Replica): string[] {
    const lines = replica.lines.slice(this.#checkedLines.get(replica));
    this.#checkedLines.set(replica, replica.lines.length);
    return lines.filter((line) => !this.deployment.program.ordinaryOutput?.test(line));
  }

  #print(logs: readonly string[][]): void {
    for (const [index, log] of logs.entries()) {
      for (const line of log.slice(-LOG_MAX.lines / 2))
        this.#context.log(`    replica ${index + 1}: ${line.slice(0, 300)}`);
    }
  }
}

/** Returns how long the replica took to exit. */
async function terminate(replica: Replica): Promise<number> {
  const startMs = performance.now();
  replica.terminate();
  await eventually(() => replica.exit !== undefined, 'the replica to exit', GRACE_MS);
  if (replica.exit !== 0) throw new Error(`the replica exited with ${replica.exit}`);
  return performance.now() - startMs;
}
