/** `holdfast simulator`: runs coordination algorithms in simulated systems. */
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
import { invalidArgument } from '../model/errors.ts';
import { Command } from './command.ts';
import { table } from './locks/list-locks.ts';
import { JSON_OPTION } from './options.ts';
import { printDocument } from './output.ts';

const NAMES = SCENARIOS.map(({ name }) => name).join(', ');

export const command = new Command(
  'simulator',
).description(`Compare coordination algorithms in simulated systems

  holdfast simulator run streetlights   # measure each variant of one scenario
  holdfast simulator report             # do the same for every scenario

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
