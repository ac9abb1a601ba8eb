/**
 * Runs experiments, benchmarks, and examples. See experiment.ts for their types and catalog.ts for
 * how they're found.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { type Arguments, parseArguments } from './arguments.ts';
import { saveReport } from './benchmarks/saved.ts';
import { type Entry, findEntries, KINDS, type Kind, load, names } from './catalog.ts';
import type { Context, Experiment, Report } from './experiment.ts';
import { install } from './packages.mjs';
import { BELOW_TARGET, runAll } from './run-all.ts';

/** Exit codes from sysexits.h. */
const USAGE = 64;
const UNAVAILABLE = 69;

async function list(kind: Kind): Promise<void> {
  let heading: string | undefined;
  for (const { name, group } of findEntries(kind)) {
    if (kind === 'prove' && group !== heading) console.log(`\n${group}`);
    heading = group;
    console.log(`  ${name.padEnd(28)} ${(await load(kind, name)).about}`);
  }
}

/** Runs the experiment in a scratch directory, and cleans up even if it's interrupted. */
async function runWithCleanup(
  experiment: Experiment,
  name: string,
  { options }: Arguments,
): Promise<Report & { readonly seed: number }> {
  const undo: (() => unknown)[] = [];
  const scratch = await mkdtemp(join(tmpdir(), `holdfast-${name}-`));
  const seed = Number(options.seed ?? Date.now() % 2 ** 31);
  const cleanUp = async (): Promise<void> => {
    for (const step of undo.splice(0).reverse()) {
      await Promise.resolve()
        .then(step)
        .catch((error: unknown) => console.error('Cleanup failed:', error));
    }
    // Retry the removal, because a process that was just killed may still create a file.
    await rm(scratch, { recursive: true, force: true, maxRetries: 10 });
  };
  const interrupt = (): void => void cleanUp().finally(() => process.exit(130));
  process.once('SIGINT', interrupt).once('SIGTERM', interrupt);
  try {
    const context: Context = {
      long: options.long === true,
      options,
      scratch,
      seed,
      log: (line) => console.log(line),
      cleanup: (step) => undo.push(step),
    };
    return { ...(await experiment.run(context)), seed };
  } finally {
    await cleanUp();
  }
}

function format(value: Report['results'][string] | undefined): string {
  return typeof value === 'number' ? value.toLocaleString('en-US') : String(value ?? '');
}

function print(label: string, results: Report['results']): void {
  for (const [name, value] of Object.entries(results)) {
    console.log(`  ${label}${name.padEnd(44)} ${format(value)}`);
  }
}

async function run(kind: Kind, name: string, given: Arguments): Promise<number> {
  const experiment = await load(kind, name);
  const missing = install({ ...experiment.needs });
  if (missing.length > 0) {
    console.error(`${name} needs these packages: ${missing.join(', ')}`);
    const fromDebian = missing.filter((one) => !one.startsWith('conda-forge:'));
    if (fromDebian.length > 0) {
      console.error(`On Debian or Ubuntu, run: sudo apt-get install ${fromDebian.join(' ')}`);
      console.error(
        'On other systems, or without root, install them yourself and add them to your PATH.',
      );
    }
    return UNAVAILABLE;
  }
  const { seed, ...report } = await runWithCleanup(experiment, name, given);
  // An example prints its own table, with a column for each control.
  if (kind !== 'example') {
    const held = report.meetsTargets === false ? 'held, below its target' : 'held';
    console.log(`\n${kind} ${name}: ${report.ok ? held : 'FAILED'} (seed ${seed})`);
    print('', report.results);
    print('control: ', report.control);
  }
  if (given.options.json) console.log(JSON.stringify({ name, ...report }));
  if (kind === 'bench' && given.options.save) saveReport(name, experiment.about, report);
  if (!report.ok) return 1;
  return report.meetsTargets === false ? BELOW_TARGET : 0;
}

/** Each experiment installs what it needs in its own process. */
async function proveEach(
  entries: readonly Entry[],
  { options: { seed } }: Arguments,
): Promise<number> {
  const runner = [
    ...process.execArgv,
    process.argv[1]!,
    'prove',
    ...(seed ? [`--seed=${seed}`] : []),
  ];
  const programs = new Map(entries.map(({ name }) => [name, [...runner, name]]));
  return (await runAll(programs)) ? 0 : 1;
}

async function main(words: readonly string[]): Promise<number> {
  const [kind = '', ...rest] = words;
  if (!(kind in KINDS)) {
    console.error(`Usage: npm run ${Object.keys(KINDS).join('|')} -- NAME | --list`);
    return USAGE;
  }
  const given = parseArguments(rest);
  const name = given.words[0];
  const chosen = findEntries('prove').filter(({ group }) =>
    name ? group === name : given.options.all,
  );
  if (given.options.all || (kind === 'prove' && chosen.length > 0)) {
    const isPlain = Object.keys(given.options).every((one) => ['all', 'seed'].includes(one));
    if (kind === 'prove' && chosen.length > 0 && isPlain) return await proveEach(chosen, given);
    console.error('Usage: npm run prove -- --all | GROUP [--seed N]');
    return USAGE;
  }
  if (given.options.list || !name) {
    await list(kind as Kind);
    return given.options.list ? 0 : USAGE;
  }
  if (!names(kind as Kind).includes(name)) {
    console.error(
      `Unknown name "${name}". To see what's available, run: npm run ${kind} -- --list`,
    );
    return USAGE;
  }
  return await run(kind as Kind, name, given);
}

if (import.meta.url === pathToFileURL(process.argv[1] ?? '').href) {
  process.exit(
    await main(process.argv.slice(2)).catch((error: unknown) => {
      console.error(error);
      return 1;
    }),
  );
}
