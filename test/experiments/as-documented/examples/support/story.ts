/**
 * A story runs an example through a fault, first unmodified and then with each control's change
 * applied.
 */
import { join } from 'node:path';
import { installed } from '#support/servers/daemon.ts';
import { within } from '#support/waiting.ts';
import type { Context, Experiment, Report, Results } from '../../../../../scripts/experiment.ts';
import { isolated } from '../../../support/hosts.ts';
import { Application } from './application.ts';
import { buildExample, type Edit, installFor } from './folders.ts';
import { installStandalone } from './standalone.ts';
import { formatConclusion, formatHeading, formatTable } from './transcript.ts';

const RUN_MS_MAX = 150_000;
const LIST = new Intl.ListFormat('en-US');

/** The same example and the same fault, with exactly one protection removed. */
interface Control {
  /** Says what was removed, as in "without the guard". It heads the control's column. */
  readonly name: string;
  /** Describes the edits. */
  readonly change: string;
  readonly edits: readonly Edit[];
  /** What the run has to find in the resource afterward. */
  readonly harm: Results;
  /** Puts `harm` in a sentence, which is only printed if the run found that harm. */
  readonly damage: string;
  /** True if the control only runs with `--long`, to keep the default run short. */
  readonly isLong?: boolean;
}

/** Runs a copy of the example through the fault, without knowing whether it's a control. */
type Drive = (app: Application, context: Context) => Promise<Results>;

/** One way to run the story, such as on a particular backend. Every control runs on every part. */
interface Part {
  /** Says where the part runs, as in "on etcd". */
  readonly name: string;
  /** True if the part only runs with `--long`. */
  readonly isLong?: boolean;
  /** The part is skipped if this command isn't installed. */
  readonly requires?: string;
  readonly drive: Drive;
}

type Plot = Outline & ({ readonly drive: Drive } | { readonly parts: readonly Part[] });

interface Outline extends Omit<Experiment, 'run'> {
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
  /** Puts `expected` in a sentence, which is only printed if the run had those results. */
  readonly outcome: string;
  readonly controls: readonly Control[];
}

interface Telling extends Context {
  readonly logLong: Context['log'];
}

export interface ExampleStory extends Experiment, Outline {
  readonly parts?: readonly Part[];
  /**
   * Like `run`, but assumes that the packages are already installed in `scratch`. Lines that only
   * appear with `--long` go to `logLong`, if you pass it.
   */
  tell(context: Context, logLong?: Context['log']): Promise<Report>;
}

export function defineStory(plot: Plot): ExampleStory {
  return {
    ...plot,
    tell: (context, logLong = context.log) => tell(plot, { ...context, logLong }),
    async run(context) {
      context.log(`Installing Holdfast for a temporary copy of examples/${plot.name}…\n`);
      if (plot.isStandalone) await installStandalone(context.scratch, plot.name);
      else await installFor(context.scratch, [plot.name]);
      return await tell(plot, { ...context, logLong: context.log });
    },
  };
}

/**
 * Builds the usual control, which takes the same locks but replaces the guard in `file` with a
 * stand-in from `unguarded.ts`.
 */
export function withoutGuard(
  file: string,
  guard: string,
  consequence: Pick<Control, 'harm' | 'damage' | 'isLong'>,
): Control {
  return {
    name: 'without the guard',
    change: `the locks are the same, but ${file} doesn't check their fencing tokens`,
    edits: [
      [file, `'holdfast/${guard === 'postgres' ? '' : 'guard/'}${guard}'`, "'./unguarded.ts'"],
    ],
    ...consequence,
  };
}

async function tell(plot: Plot, context: Telling): Promise<Report> {
  const isWanted = ({ isLong }: Control | Part): boolean => context.long || !isLong;
  const wanted = { ...plot, controls: plot.controls.filter(isWanted) };
  const report =
    'drive' in wanted
      ? await tellPart(wanted, context)
      : await tellParts(wanted, wanted.parts.filter(isWanted), context);
  const omitted = [...plot.controls, ...('parts' in plot ? plot.parts : [])]
    .filter((one) => !isWanted(one))
    .map(({ name }) => name);
  if (omitted.length > 0) context.log(`\nAdd --long to also run it ${LIST.format(omitted)}.`);
  return report;
}

async function tellParts(plot: Outline, parts: readonly Part[], telling: Telling): Promise<Report> {
  let report: Report = { ok: true, results: {}, control: {} };
  for (const { name, requires, drive, isLong } of parts) {
    const context = isLong ? { ...telling, log: telling.logLong } : telling;
    if (requires && !installed(requires)) {
      context.log(`Skipping the run ${name}, because \`${requires}\` isn't installed.`);
      report = { ...report, results: { ...report.results, [name]: 'skipped' } };
      continue;
    }
    if (parts.length > 1) context.log(formatHeading(`\n=== Running ${name} ===\n`));
    const { ok, results, control } = await tellPart({ ...plot, drive }, context);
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

async function tellPart(plot: Outline & Pick<Part, 'drive'>, context: Telling): Promise<Report> {
  context.log(formatHeading('As written:'));
  const results = await runCopy(plot, context, []);
  let ok = matches(results, plot.expected, context);
  if (ok) context.log(formatConclusion('SAFE', plot.outcome));

  const columns = new Map([['as written', results]]);
  const control: Record<string, Results[string]> = {};
  for (const { name, change, edits, harm, damage, isLong } of plot.controls) {
    const own = isLong ? { ...context, log: context.logLong } : context;
    own.log(`\n${formatHeading(`Again, ${name}:`)} ${change}.`);
    const seen = await runCopy(plot, own, edits);
    if (matches(seen, harm, own)) own.log(formatConclusion('DAMAGE', damage));
    else ok = false;
    columns.set(name, seen);
    for (const key of Object.keys(harm)) control[`${name}: ${key}`] = seen[key]!;
  }
  context.log(`\n${formatTable(columns)}`);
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
