/**
 * Attacks a server in several ways, one after another, while an honest client reads, writes
 * durably, renews a lease and sends requests of 100 KB. None of its requests may fail, their p99
 * latency must stay within 10 ms or twice the latency without the attack, and the server must use
 * less than 1 GB of memory.
 *
 * Measurements with and without the attack alternate, because the load of the machine varies. The
 * median of all turns counts, because a single slow sync determines the p99 of one turn. If the
 * result is too slow, twice as many further turns are measured, and all of them count.
 *
 * Control: the same server without its limit on the memory of unfinished requests.
 */
import type { ChildProcess } from 'node:child_process';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { Context, Experiment, Report, Results } from '../scripts/experiment.ts';
import { Attacker, type Target } from './strangers/attacks.ts';
import type { Measurement } from './strangers/honest.ts';
import { ask, quantile, startChild } from './support/child.ts';

export const experiment: Experiment = {
  about: 'attackers neither delay an honest client much nor exhaust the memory of the server',
  needs: { prlimit: 'util-linux' },
  run,
};

const MEMORY_MIB_MAX = 1_024;
const FACTOR_MAX = 2;
const P99_MS_MAX = 10;
const TURNS = 5;
const MEMORY_ATTACK = 'unfinished requests';
const MEMORY_AFTER_ATTACK = `memory after ${MEMORY_ATTACK}, MiB`;
const MEMORY_ATTACK_MS_MAX = 60_000;

async function run(context: Context): Promise<Report> {
  const results = await measureAttacks(context, context.long ? 3_000 : 450);
  // Twice the memory of the limited server is enough to show the difference, even on a busy
  // machine.
  const fullMib = 2 * Number(results[MEMORY_AFTER_ATTACK]);
  const memoryMib = await runControl(context, fullMib);
  return {
    ok:
      results['attacks that slowed the honest client down'] === 0 &&
      results['honest requests that failed'] === 0 &&
      Number(results['most resident memory, MiB']) < MEMORY_MIB_MAX &&
      memoryMib >= fullMib,
    results,
    control: { broke: memoryMib >= fullMib, 'most resident memory, MiB': memoryMib },
  };
}

interface Programs {
  readonly server: ChildProcess;
  readonly attacker: ChildProcess;
  readonly targetArguments: readonly string[];
}

function programOf(name: string): URL {
  return new URL(`./strangers/${name}.ts`, import.meta.url);
}

async function start(context: Context, mode: 'limits' | 'off'): Promise<Programs> {
  const directory = join(context.scratch, mode);
  const [server, target] = await startChild<Target>(context, programOf('server'), [
    directory,
    mode,
  ]);
  const targetArguments = [String(target.port), target.token];
  const [attacker] = await startChild(context, programOf('attacker'), targetArguments);
  return { server, attacker, targetArguments };
}

/** Measures the honest client alone and during each attack. */
async function measureAttacks(context: Context, ms: number): Promise<Results> {
  const { server, attacker, targetArguments } = await start(context, 'limits');
  const [honest] = await startChild(context, programOf('honest'), targetArguments);
  const measure = (): Promise<Measurement> => ask<Measurement>(honest, String(ms));
  await measure();
  const attacks = Object.keys(new Attacker({ port: 0, token: '' }).attacks);
  let [worst, failures, slow, filledMib] = [0, 0, 0, 0];
  for (const name of attacks) {
    const turns: Turn[] = [];
    const takeTurns = async (count: number): Promise<void> => {
      for (let i = 0; i < count; i++) {
        const alone = await measure();
        await ask(attacker, name);
        turns.push({ alone, attacked: await measure() });
        await ask(attacker, 'none');
      }
    };
    await takeTurns(TURNS);
    if (worstFactor(turns) > FACTOR_MAX) await takeTurns(2 * TURNS);
    const factor = worstFactor(turns);
    worst = Math.max(worst, factor);
    failures += turns.reduce((sum, { attacked }) => sum + attacked.failures, 0);
    if (factor > FACTOR_MAX) slow++;
    const memoryMib = await ask<number>(server, 'memory');
    if (name === MEMORY_ATTACK) filledMib = memoryMib;
    context.log(`${name}: ${factor.toFixed(1)} times; ${format(turns)}; ${memoryMib} MiB`);
  }
  const memoryMib = await ask<number>(server, 'memory');
  for (const child of [attacker, honest, server]) child.disconnect();
  return {
    attacks: attacks.length,
    'attacks that slowed the honest client down': slow,
    'worst p99 against alone': Number(worst.toFixed(1)),
    'honest requests that failed': failures,
    [MEMORY_AFTER_ATTACK]: filledMib,
    'most resident memory, MiB': memoryMib,
  };
}

/** The control: returns the memory that one attack occupies without the limit. */
async function runControl(context: Context, fullMib: number): Promise<number> {
  const { server, attacker } = await start(context, 'off');
  await ask(attacker, MEMORY_ATTACK);
  const untilMs = performance.now() + MEMORY_ATTACK_MS_MAX;
  let memoryMib = 0;
  while (memoryMib < fullMib && performance.now() < untilMs) {
    await pause(200);
    memoryMib = await ask<number>(server, 'memory');
  }
  for (const child of [attacker, server]) child.disconnect();
  return memoryMib;
}

interface Turn {
  readonly alone: Measurement;
  readonly attacked: Measurement;
}

/** The p99 latency of one kind of request: the median of all turns. */
function p99Ms(turns: readonly Measurement[], kind: string): number {
  const ofTurns = turns.map(({ times }) => quantile(times[kind]!, 0.99));
  return quantile(ofTurns, 0.5);
}

/** For each kind of request: the p99 latency alone and during the attack, in ms. */
function compare(turns: readonly Turn[]): [string, number, number][] {
  const [alone, attacked] = [turns.map((turn) => turn.alone), turns.map((turn) => turn.attacked)];
  const kinds = Object.keys(alone[0]!.times);
  return kinds.map((kind) => [kind, p99Ms(alone, kind), p99Ms(attacked, kind)]);
}

/**
 * The slowdown of the kind of request that suffered most. Latencies below the limit count as no
 * slowdown.
 */
function worstFactor(turns: readonly Turn[]): number {
  const factors = compare(turns).map(([, alone, attacked]) =>
    attacked <= P99_MS_MAX ? 1 : attacked / Math.max(alone, P99_MS_MAX / FACTOR_MAX),
  );
  return Math.max(...factors);
}

function format(turns: readonly Turn[]): string {
  return compare(turns)
    .map(([kind, alone, attacked]) => `${kind} ${alone.toFixed(1)} → ${attacked.toFixed(1)} ms`)
    .join(', ');
}
