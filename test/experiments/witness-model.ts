/**
 * Spin searches every state of a model of admission, within small bounds. Certificates with different grant keys never
 * share a token, and overlap in time only if the one with the lower token was released.
 *
 * Control: three weakened rules, for each of which Spin must find the violation.
 */
import { execFile } from 'node:child_process';
import { copyFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Context, Experiment, Report } from '../../scripts/experiment.ts';

/** Values for the macros of the model. */
type Macros = Readonly<Record<string, number>>;

const MODEL = 'admission.pml';
const TIMING = { SKEW: 1, WINDOW: 2, LEASE_MAX: 2 };
const SHORT = { GRANTS: 2, TOKEN_MAX: 3, EXPIRY_MAX: 4, ...TIMING };
const LONG = { GRANTS: 3, TOKEN_MAX: 3, EXPIRY_MAX: 3, ...TIMING };

const CONTROLS = [
  { name: 'a threshold of 2f', rule: { THRESHOLD: 2 }, expected: /sharesToken|overlaps/ },
  { name: 'no wait for expiry', rule: { WAITS_FOR_EXPIRY: 0 }, expected: /overlaps/ },
  { name: 'a floor that can fall', rule: { STORES_FLOOR: 0 }, expected: /sharesToken/ },
];

/** The search must meet each of these, or its result says little. */
const SITUATIONS = [
  'a renewed certificate',
  'a successor after a release',
  'a successor after an expiry',
  'a release before its request',
  'catching up with a certificate',
  'a vote after forgetting',
];

function assignments(macros: Macros): string[] {
  return Object.entries(macros).map(([name, value]) => `${name}=${value}`);
}

/** Builds and runs a verifier, and returns what it printed. */
async function search(context: Context, macros: Macros): Promise<string> {
  const stop = new AbortController();
  context.cleanup(() => stop.abort());
  const options = {
    cwd: context.scratch,
    signal: stop.signal,
    timeout: context.long ? 1_800_000 : 180_000,
  };
  const execute = (command: string, args: string[]) => promisify(execFile)(command, args, options);
  await execute('spin', [...assignments(macros).map((macro) => `-D${macro}`), '-a', MODEL]);
  await execute('gcc', [
    '-O2',
    '-w',
    '-DSAFETY',
    '-DNOREDUCE',
    '-DMEMLIM=1500',
    '-o',
    'pan',
    'pan.c',
  ]);
  return (await execute('./pan', ['-n'])).stdout;
}

/** The verifier also reports no errors when it runs out of depth or memory. */
function isComplete(output: string): boolean {
  return (
    output.includes('Full statespace search') &&
    !/not completed|too small|MEMLIM|out of memory/.test(output)
  );
}

function findViolation(output: string): string {
  return /assertion violated\W+(\w+)/.exec(output)?.[1] ?? 'none';
}

async function run(context: Context): Promise<Report> {
  await copyFile(new URL(`witness-model/${MODEL}`, import.meta.url), join(context.scratch, MODEL));
  const bounds = context.long ? LONG : SHORT;
  context.log(`four witnesses, one liar; ${assignments(bounds).join(', ')}`);
  const output = await search(context, bounds);
  const missed = SITUATIONS.filter((name) => !output.includes(`reached: ${name}`));
  const hasHeld = isComplete(output) && output.includes('errors: 0') && missed.length === 0;
  if (!hasHeld) context.log(output);
  const control: Record<string, string> = {};
  let broke = true;
  for (const { name, rule, expected } of CONTROLS) {
    const violation = findViolation(await search(context, { ...SHORT, ...rule }));
    control[name] = violation;
    broke &&= expected.test(violation);
  }
  return {
    ok: hasHeld && broke,
    results: {
      states: Number(/(\S+) states, stored/.exec(output)?.[1]),
      'memory, MiB': Number(/(\S+)\s+total actual memory/.exec(output)?.[1]),
      'search complete': isComplete(output),
      violation: findViolation(output),
      'situations not reached': missed.join(', ') || 'none',
    },
    control: { broke, ...control },
  };
}

export const experiment: Experiment = {
  about: 'Spin finds no conflicting certificates in a model of four witnesses with one liar',
  needs: { spin: 'spin', gcc: 'gcc' },
  run,
};
