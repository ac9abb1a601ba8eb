/** `holdfast simulator`: runs algorithms of coordination in simulated systems, and recommends one for a system. */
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
  compareScenario,
  type Figure,
  formatFigure,
  formatTheory,
  SCENARIOS,
  type Scenario,
} from '../../../simulator/src/scenarios/index.ts';
import { parseDuration } from '../model/duration.ts';
import { invalidArgument } from '../model/errors.ts';
import { Command } from './command.ts';
import { table } from './locks/list-locks.ts';
import { JSON_OPTION, oneOf, wholeNumber } from './options.ts';
import { printDocument } from './output.ts';

export const command = new Command(
  'simulator',
).description(`compare ways of coordinating in simulated systems, and find one for yours

  holdfast simulator run streetlights       what theory predicts for a system, and what a run measures
  holdfast simulator report                 the same for all systems
  holdfast simulator advise --members 7 --faults crash,pause
                                      rank all algorithms for a system like yours, and say what to use

Systems: ${SCENARIOS.map(({ name }) => name).join(', ')}`);

command
  .verb('run', 'compare theory and measurement for one system')
  .argument('<system>')
  .option(...JSON_OPTION)
  .handle(async (values) => {
    const scenario = SCENARIOS.find(({ name }) => name === values.system);
    if (scenario) return show([scenario], values);
    throw invalidArgument(`name one system: ${SCENARIOS.map(({ name }) => name).join(', ')}`);
  });

command
  .verb('report', 'compare them for all systems')
  .option(...JSON_OPTION)
  .handle(async (values) => show(SCENARIOS, values));

const advisor = command
  .verb('advise', 'run all algorithms in a system like yours')
  .option('--members <n>', 'how many coordinate', wholeNumber(2, MEMBERS_MAX), 5)
  .option('--delay <duration>', 'how long a message takes', '10ms')
  .option(
    '--medium <name>',
    'links, radio (all hear each message) or antenna (reaches one member at a time)',
    oneOf(MEDIA),
    'links',
  )
  .option('--load <name>', 'light, or saturated if some members always wait', oneOf(LOADS), 'light')
  .option(
    '--faults <list>',
    `of ${TROUBLES.join(', ')}; or none (default: crash,pause,partition)`,
    parseFaults,
  )
  .option(
    '--resource <name>',
    'what the holder changes: service, postgres, redis, or rows (in one short transaction)',
    oneOf(RESOURCES),
    'service',
  )
  .option('--liars <n>', 'how many members may lie', wholeNumber(0, MEMBERS_MAX), 0)
  .option('--unchecked', 'the resource cannot compare tokens')
  .option(...JSON_OPTION);
advisor.handle(recommend);

type Faults = (typeof TROUBLES)[number][];

function parseFaults(text: string, previous: Faults = []): Faults {
  return text === 'none' ? previous : [...previous, ...text.split(',').map(oneOf(TROUBLES))];
}

interface Result {
  readonly scenario: Scenario;
  readonly figures: readonly Figure[];
}

function show(
  scenarios: readonly Scenario[],
  { json }: { readonly json: boolean | undefined },
): number {
  const results = scenarios.map((scenario) => ({ scenario, figures: compareScenario(scenario) }));
  if (json) printDocument(JSON.stringify(results.map(toJson)));
  else printDocument(results.map(describe).join('\n\n\n'));
  return 0;
}

function toJson({ scenario: { name, title, statement }, figures }: Result): object {
  return { name, title, statement, figures };
}

function describe({ scenario: { title, statement }, figures }: Result): string {
  const rows = figures.map((figure) => [
    figure.variant,
    figure.what,
    formatTheory(figure),
    formatFigure(figure.measured, figure.unit) + (figure.agrees ? '' : ' (differs)'),
  ]);
  return `${title}\n\n${wrap(statement)}\n\n${table([['', '', 'THEORY', 'RUN'], ...rows]).join('\n')}`;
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
  if (delayMs === 0) throw invalidArgument('--delay must be above 0');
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
