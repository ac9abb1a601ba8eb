/** `holdfast simulator`: runs coordination algorithms in simulated systems, and recommends one for yours. */
import {
  type Advice,
  advise,
  LOADS,
  MEDIA,
  MEMBERS_MAX,
  type Option,
  RESOURCES,
  TROUBLES,
} from '../../../simulator/src/advisor/index.ts';
import {
  formatFigure,
  formatRequirement,
  formatRuns,
  formatTheory,
  reportVariant,
  SCENARIOS,
  type Scenario,
  type VariantReport,
} from '../../../simulator/src/scenarios/index.ts';
import { parseDuration } from '../model/duration.ts';
import { invalidArgument } from '../model/errors.ts';
import { Command } from './command.ts';
import { table } from './locks/list-locks.ts';
import { JSON_OPTION, oneOf, wholeNumber } from './options.ts';
import { printDocument } from './output.ts';

const NAMES = SCENARIOS.map(({ name }) => name).join(', ');

export const command = new Command(
  'simulator',
).description(`Compare coordination algorithms in simulation and find one that fits your system

  holdfast simulator run streetlights   # measure each variant of one scenario
  holdfast simulator report             # do the same for every scenario
  holdfast simulator advise --members 7 --faults crash,pause   # get a recommendation

Scenarios: ${NAMES}`);

command
  .verb('run', 'Measure each variant of a scenario and report which ones are broken')
  .argument('<scenario>')
  .option(...JSON_OPTION)
  .handle(async (values) => {
    const scenario = SCENARIOS.find(({ name }) => name === values.scenario);
    if (scenario) return show([scenario], values);
    throw invalidArgument(`Unknown scenario "${values.scenario}". Choose one of: ${NAMES}.`);
  });

command
  .verb('report', 'Run every scenario')
  .option(...JSON_OPTION)
  .handle(async (values) => show(SCENARIOS, values));

const advisor = command
  .verb('advise', 'Rank all algorithms by simulating a system like yours')
  .option(
    '--members <n>',
    'Number of members that need to coordinate',
    wholeNumber(2, MEMBERS_MAX),
    5,
  )
  .option('--delay <duration>', 'Time it takes to deliver a message', '10ms')
  .option(
    '--medium <name>',
    'Network type: links (point to point), radio (everyone hears each message), or antenna (reaches one member at a time)',
    oneOf(MEDIA),
    'links',
  )
  .option(
    '--load <name>',
    'Lock contention: light, or saturated if some members are always waiting',
    oneOf(LOADS),
    'light',
  )
  .option(
    '--faults <list>',
    `Faults to inject: any of ${TROUBLES.join(', ')}, or none (default: crash,pause,partition)`,
    parseFaults,
  )
  .option(
    '--resource <name>',
    'What the lock protects: service, postgres, redis, or rows (changed in one short transaction)',
    oneOf(RESOURCES),
    'service',
  )
  .option('--liars <n>', 'Number of members that may be Byzantine', wholeNumber(0, MEMBERS_MAX), 0)
  .option('--unchecked', "Assume that the resource can't check fencing tokens")
  .option(...JSON_OPTION);
advisor.handle(recommend);

type Faults = (typeof TROUBLES)[number][];

function parseFaults(text: string, previous: Faults = []): Faults {
  return text === 'none' ? previous : [...previous, ...text.split(',').map(oneOf(TROUBLES))];
}

interface Report extends Omit<Scenario, 'variants'> {
  readonly variants: readonly VariantReport[];
}

function show(
  scenarios: readonly Scenario[],
  { json }: { readonly json: boolean | undefined },
): number {
  const reports = scenarios.map((scenario) => ({
    ...scenario,
    variants: scenario.variants.map(reportVariant),
  }));
  printDocument(json ? JSON.stringify(reports) : reports.map(describe).join('\n\n\n'));
  return 0;
}

function describe({ title, statement, variants }: Report): string {
  return [title, wrap(statement), ...variants.map(describeVariant)].join('\n\n');
}

function describeVariant({ name, runs, verdict, figures }: VariantReport): string {
  const rows = figures.map((figure) => [
    figure.what,
    formatRequirement(figure),
    formatTheory(figure),
    formatFigure(figure.measured, figure.unit) + (figure.agrees ? '' : ' (differs from theory)'),
  ]);
  return [
    `${name} (${formatRuns(runs)})`,
    ...table([['', 'REQUIRED', 'THEORY', 'MEASURED'], ...rows]),
    `${verdict.label}. ${verdict.reason}`,
  ].join('\n  ');
}

function wrap(text: string): string {
  return text.replace(/(.{1,100})(?: |$)/g, '$1\n').trimEnd();
}

async function recommend(values: typeof advisor.values): Promise<number> {
  const {
    members,
    medium,
    load,
    liars,
    resource,
    faults: troubles = ['crash', 'pause', 'partition'],
  } = values;
  const delayMs = parseDuration(values.delay, '--delay');
  if (delayMs === 0) throw invalidArgument('--delay must be greater than 0.');
  const checksTokens = !values.unchecked;
  const advice = advise({
    members,
    delayMs,
    medium,
    load,
    troubles,
    resource,
    liars,
    checksTokens,
  });
  printDocument(values.json ? JSON.stringify(advice) : explain(advice));
  return 0;
}

function explain({ notes, options, plan: { title, steps, code } }: Advice): string {
  const lines = steps.map(([topic, text]) => wrap(`${topic}: ${text}`)).join('\n');
  return [...notes, options.map(explainOption).join('\n'), title, lines, code]
    .join('\n\n')
    .trimEnd();
}

function explainOption({ name, reason, theory, measured }: Option, i: number): string {
  const costs = (['delayMs', 'messages', 'transmissions'] as const).map((quantity) => {
    const unit = quantity === 'delayMs' ? 'ms' : 'count';
    const form = theory[quantity];
    const expected = form === undefined ? '' : ` (theory ${formatFigure(form, unit)})`;
    return `${quantity === 'delayMs' ? 'wait' : quantity} ${formatFigure(measured[quantity], unit)}${expected}`;
  });
  return `${i + 1}. ${name}: ${reason}\n   ${costs.join(', ')}`;
}
