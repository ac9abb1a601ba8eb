/** `holdfast lab`: runs algorithms of coordination in simulated systems, and recommends one for a system. */
import { parseArgs } from 'node:util';
import {
  type Advice,
  advise,
  LOADS,
  MEDIA,
  MEMBERS_MAX,
  type Option,
  TROUBLES,
} from '../../lab/advisor/index.ts';
import {
  compareSetting,
  drawCharts,
  formatFigure,
  type Result,
  SETTINGS,
  type Setting,
} from '../../lab/settings/index.ts';
import { invalidArgument } from '../model/errors.ts';
import { parseDuration } from '../recipes/call/duration.ts';
import { type Command, runVerb, wholeNumber } from './command.ts';
import { table } from './locks/list-locks.ts';
import { suggest } from './suggestion.ts';

export const command: Command = {
  about: 'compare ways of coordinating in simulated systems, and find one for yours',
  usage: `holdfast lab: run algorithms for locks and elections in simulated systems

  holdfast lab run streetlights       what theory predicts for a system, and what a run measures
  holdfast lab report                 the same for all systems
  holdfast lab advise --members 7 --faults crash,pause
                                      run all algorithms in a system like yours, the best one first

For run and report:
  --svg              a chart
For advise:
  --members N        how many coordinate, from 2 to ${MEMBERS_MAX} (5)
  --delay DURATION   how long a message takes (10ms)
  --medium NAME      links, radio (all hear each message) or antenna (reaches one member at a time) (links)
  --load NAME        light, or saturated if some members always wait (light)
  --faults LIST      of ${TROUBLES.join(', ')}; or none (crash,pause,partition)
  --liars N          how many members may lie (0)
  --unchecked        the resource cannot compare tokens

  --json             for programs

Systems: ${SETTINGS.map(({ name }) => name).join(', ')}`,
  run: (args) => runVerb({ run, report, advise: recommend }, args),
};

const OUTPUT = { json: { type: 'boolean' }, svg: { type: 'boolean' } } as const;

async function run(args: readonly string[]): Promise<number> {
  const { values, positionals } = parseArgs({
    args: [...args],
    options: OUTPUT,
    allowPositionals: true,
  });
  const [name = '', ...more] = positionals;
  const setting = SETTINGS.find((one) => one.name === name);
  if (!setting || more.length > 0) {
    const names = SETTINGS.map((one) => one.name);
    throw invalidArgument(`name one system: ${names.join(', ')}${suggest(name, names)}`);
  }
  return show([setting], values);
}

async function report(args: readonly string[]): Promise<number> {
  return show(SETTINGS, parseArgs({ args: [...args], options: OUTPUT }).values);
}

function show(
  settings: readonly Setting[],
  { json, svg }: { readonly json?: boolean; readonly svg?: boolean },
): number {
  const results = settings.map((setting) => ({ setting, figures: compareSetting(setting) }));
  if (svg) console.log(drawCharts(results));
  else if (json) console.log(JSON.stringify(results.map(toJson)));
  else console.log(results.map(describe).join('\n\n\n'));
  return 0;
}

function toJson({ setting: { name, title, statement }, figures }: Result): object {
  return { name, title, statement, figures };
}

function describe({ setting: { title, statement }, figures }: Result): string {
  const rows = figures.map(({ choice, what, unit, theory, measured, isLimit, agrees }) => [
    choice,
    what,
    (isLimit ? 'at most ' : '') + formatFigure(theory, unit),
    formatFigure(measured, unit) + (agrees ? '' : ' (differs)'),
  ]);
  return `${title}\n\n${wrap(statement)}\n\n${table([['', '', 'THEORY', 'RUN'], ...rows])}`;
}

function wrap(text: string): string {
  return text.replace(/(.{1,100})(?: |$)/g, '$1\n').trimEnd();
}

async function recommend(args: readonly string[]): Promise<number> {
  const { values } = parseArgs({
    args: [...args],
    options: {
      members: { type: 'string', default: '5' },
      delay: { type: 'string', default: '10ms' },
      medium: { type: 'string', default: 'links' },
      load: { type: 'string', default: 'light' },
      faults: { type: 'string', multiple: true, default: ['crash,pause,partition'] },
      liars: { type: 'string', default: '0' },
      unchecked: { type: 'boolean', default: false },
      json: OUTPUT.json,
    },
  });
  const given = values.faults.join();
  const faults = given === 'none' ? [] : given.split(',');
  const delayMs = parseDuration(values.delay, '--delay');
  if (delayMs === 0) throw invalidArgument('--delay must be above 0');
  const advice = advise({
    members: wholeNumber('--members', values.members, 2, MEMBERS_MAX),
    delayMs,
    medium: oneOf('--medium', values.medium, MEDIA),
    load: oneOf('--load', values.load, LOADS),
    troubles: faults.map((fault) => oneOf('--faults', fault, TROUBLES)),
    liars: wholeNumber('--liars', values.liars, 0, MEMBERS_MAX),
    checksTokens: !values.unchecked,
  });
  console.log(values.json ? JSON.stringify(advice) : explain(advice));
  return 0;
}

function explain({ notes, options }: Advice): string {
  return [...notes, ...options.map(explainOption)].join('\n\n');
}

function explainOption({ name, reason, theory, measured, holdfast }: Option, i: number): string {
  const costs = (['delayMs', 'messages', 'transmissions'] as const).map((quantity) => {
    const unit = quantity === 'delayMs' ? 'ms' : 'count';
    const form = theory[quantity];
    const expected = form === undefined ? '' : ` (theory ${formatFigure(form, unit)})`;
    return `${quantity === 'delayMs' ? 'wait' : quantity} ${formatFigure(measured[quantity], unit)}${expected}`;
  });
  return `${i + 1}. ${name}: ${reason}\n   ${costs.join(', ')}\n   Holdfast: ${holdfast}`;
}

function oneOf<T extends string>(option: string, value: string, allowed: readonly T[]): T {
  const found = allowed.find((one) => one === value);
  if (found !== undefined) return found;
  throw invalidArgument(`${option} takes ${allowed.join(', ')}, not ${JSON.stringify(value)}`);
}
