/** Prints jobs and effects, with their findings and the commands that repair them. */
import { quoteForShell } from '../../base/shell.ts';
import type { ReportPage } from '../../model/jobs.ts';
import { diagnose } from '../../operator/diagnosis/diagnose.ts';
import { ADVICE, type Finding, type Remedy } from '../../operator/diagnosis/findings.ts';
import { table } from '../locks/list-locks.ts';
import { wholeNumber } from '../options.ts';
import { print } from '../output.ts';
import type { CommandStores } from './stores.ts';

export const LIMIT_OPTION = [
  '--limit <n>',
  'Maximum number of results per page',
  wholeNumber(1, 1_000),
  50 as number,
] as const;
export const AFTER_OPTION = [
  '--after <cursor>',
  'Continue from the cursor printed on the previous page',
] as const;

export type Columns<T> = Readonly<Record<string, (report: T) => string | number | undefined>>;

interface CommandParts {
  readonly words?: readonly string[];
  readonly flags?: readonly string[];
}

export function printPage<T>(
  { items, next }: ReportPage<T>,
  columns: Columns<T>,
  noun: string,
): void {
  const rows = items.map((report) =>
    Object.values(columns).map((cell) => String(cell(report) ?? '-')),
  );
  print(items.length > 0 ? table([Object.keys(columns), ...rows]) : `No ${noun}.`);
  if (next) print(['', `For the next page, add --after=${next}`]);
}

/** Returns one line for each column that has a value. */
export function formatDetails<T>(report: T, columns: Columns<T>): string[] {
  const rows = Object.entries(columns).flatMap(([title, cell]) =>
    cell(report) === undefined ? [] : [[title.toLowerCase(), String(cell(report))]],
  );
  return table(rows);
}

/**
 * Prints everything in the database that needs manual intervention, since the page above it may not
 * show those jobs.
 */
export async function printFindings(stores: CommandStores): Promise<void> {
  const { jobs, findings, gaps } = await diagnose(stores.withClient(undefined));
  for (const finding of findings)
    print([
      '',
      `${finding.kind}: ${describeFinding(finding)}`,
      ...indent([finding.note, ADVICE[finding.kind], ...listCommands(finding, stores)]),
    ]);
  print(['', ...gaps.map(({ text }) => text), stores.describe()!]);
  if (jobs?.otherNamespaces.length)
    print(`${describeNamespaces(jobs.otherNamespaces)}, so you may need --namespace`);
}

export function describeFinding({ text, error }: Finding): string {
  return error ? `${text} (${error})` : text;
}

export function describeNamespaces(namespaces: readonly string[]): string {
  return `other namespaces have unfinished work (${namespaces.map((one) => `"${one}"`).join(', ')})`;
}

export function indent(lines: readonly (string | undefined)[]): string[] {
  return lines.flatMap((line) => (line ? `  ${line}` : []));
}

export function listCommands({ remedies = [] }: Finding, stores: CommandStores): string[] {
  return remedies.map((remedy) => formatCommand(stores, ...toCommand(remedy)));
}

/** Builds a shell command that targets the same database and namespace. */
export function formatCommand(
  { values, databaseUrl, namespace }: CommandStores,
  verb: string,
  { words = [], flags = [] }: CommandParts,
): string {
  const options = [...flags];
  // Don't print a URL that came from the environment. It may contain a password, and the next
  // command will pick it up anyway.
  if ([values.database, values.url].includes(databaseUrl)) options.push('--database', databaseUrl!);
  if (namespace) options.push('--namespace', namespace);
  // If an ID starts with a dash, put it after `--` so that it isn't parsed as an option.
  const all = words.some((word) => word.startsWith('-'))
    ? [...options, '--', ...words]
    : [...words, ...options];
  return ['holdfast', verb, ...all.map(quoteForShell)].join(' ');
}

function toCommand(remedy: Remedy): [verb: string, parts: CommandParts] {
  switch (remedy.action) {
    case 'list-jobs':
      return ['jobs', { flags: ['--name', remedy.name, '--state', remedy.state] }];
    case 'list-key':
      // With `=`, a key that starts with a dash can't be mistaken for an option.
      return ['jobs', { flags: ['--name', remedy.name, `--ordering-key=${remedy.orderingKey}`] }];
    case 'retry-failed':
      return ['jobs retry', { words: [remedy.name], flags: ['--failed'] }];
    case 'restart-job':
      return ['jobs restart', { words: [remedy.name, remedy.id] }];
    case 'list-effects':
      return ['effects', {}];
    case 'show-effect':
      return ['effects show', { words: [remedy.id] }];
  }
}
