/**
 * A story runs an example through a fault, first unmodified and then with each control's change
 * applied.
 */
import { join } from 'node:path';
import { installed } from '#support/servers/daemon.ts';
import { within } from '#support/waiting.ts';
import type { Context, Report, Results, Story } from '../../../../../scripts/experiment.ts';
import { isolated } from '../../../support/hosts.ts';
import { Application } from './application.ts';
import { buildExample, type Edit, installFor } from './folders.ts';
import { installStandalone } from './standalone.ts';

const RUN_MS_MAX = 150_000;

interface Control {
  /** A description of the control's change, for the log. */
  readonly change: string;
  readonly edits: readonly Edit[];
  readonly harm: Results;
}

/** Runs a copy of the example through the fault, without knowing whether it's a control. */
type Drive = (app: Application, context: Context) => Promise<Results>;

/** One way to run the story, such as on a particular backend. Every control runs on every part. */
interface Part {
  readonly name: string;
  /** The part is skipped if this command isn't installed. */
  readonly requires?: string;
  readonly drive: Drive;
}

type Plot = Outline & ({ readonly drive: Drive } | { readonly parts: readonly Part[] });

interface Outline extends Omit<Story, 'run'> {
  readonly name: string;
  /** True if the story creates network namespaces, which requires root. */
  readonly hasHosts?: boolean;
  /**
   * True if the story installs a real application from npm. `prove examples` skips these stories,
   * and `prove applications` or `prove fedify` runs them.
   */
  readonly isStandalone?: boolean;
  /**
   * An edit that injects a fault that can't be caused from outside the process. It's applied to the
   * example and to its controls.
   */
  readonly fault?: Edit;
  readonly expected: Results;
  readonly controls: readonly Control[];
}

export interface ExampleStory extends Story, Outline {
  readonly parts?: readonly Part[];
  /** Like `run`, but assumes that the packages are already installed in `scratch`. */
  tell(context: Context): Promise<Report>;
}

export function defineStory(plot: Plot): ExampleStory {
  return {
    ...plot,
    tell: (context) => tell(plot, context),
    async run(context) {
      context.log(`Installing Holdfast for a temporary copy of examples/${plot.name}…\n`);
      if (plot.isStandalone) await installStandalone(context.scratch, plot.name);
      else await installFor(context.scratch, [plot.name]);
      return await tell(plot, context);
    },
  };
}

/**
 * Builds the usual control, which takes the same locks but replaces the guard in `file` with a
 * stand-in from `unguarded.ts`.
 */
export function withoutGuard(file: string, guard: string, harm: Results): Control {
  const isDatabase = guard === 'postgres' || guard === 'sqlite';
  return {
    change: `${file} takes the same locks, but doesn't use a guard`,
    edits: [[file, `'holdfast/${isDatabase ? '' : 'guard/'}${guard}'`, "'./unguarded.ts'"]],
    harm,
  };
}

async function tell(plot: Plot, context: Context): Promise<Report> {
  if ('drive' in plot) return await tellPart(plot, context);
  let report: Report = { ok: true, results: {}, control: {} };
  for (const { name, requires, drive } of plot.parts) {
    if (requires && !installed(requires)) {
      context.log(`Skipping the ${name} part, because \`${requires}\` isn't installed.`);
      report = { ...report, results: { ...report.results, [name]: 'skipped' } };
      continue;
    }
    context.log(`=== The ${name} part ===\n`);
    const { ok, results, control } = await tellPart({ ...plot, drive }, context);
    context.log('');
    report = {
      ok: report.ok && ok,
      results: { ...report.results, ...withPrefix(name, results) },
      control: { ...report.control, ...withPrefix(name, control) },
    };
  }
  return report;
}

function withPrefix(prefix: string, results: Results): Results {
  return Object.fromEntries(
    Object.entries(results).map(([name, value]) => [`${prefix}: ${name}`, value]),
  );
}

async function tellPart(plot: Outline & Pick<Part, 'drive'>, context: Context): Promise<Report> {
  context.log('Running the example as written:');
  const results = await runCopy(plot, context, []);
  let ok = matches(results, plot.expected, context);
  const control: Record<string, Results[string]> = {};
  for (const { change, edits, harm } of plot.controls) {
    context.log(`\nRunning it again with one change: ${change}.`);
    const seen = await runCopy(plot, context, edits);
    ok = matches(seen, harm, context) && ok;
    for (const [name, value] of Object.entries(seen)) {
      if (name in harm || !(name in control)) control[name] = value;
    }
  }
  return { ok, results, control };
}

function runCopy(
  plot: Outline & Pick<Part, 'drive'>,
  context: Context,
  edits: readonly Edit[],
): Promise<Results> {
  return isolated(context, async (own) => {
    buildExample(plot.name, own.scratch, plot.fault ? [plot.fault, ...edits] : edits);
    const app = new Application(own, join(context.scratch, 'node_modules', '.bin'));
    return await within(plot.drive(app, own), `the end of ${plot.name}`, RUN_MS_MAX);
  });
}

function matches(seen: Results, wanted: Results, { log }: Context): boolean {
  const wrong = Object.keys(wanted).filter((name) => seen[name] !== wanted[name]);
  for (const name of wrong) log(`UNEXPECTED: ${name}: ${seen[name]} instead of ${wanted[name]}`);
  return wrong.length === 0;
}
