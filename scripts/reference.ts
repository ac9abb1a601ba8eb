/** Generates the pages of the reference that are checked in: entry points, commands and error codes. */

import { type Command, Help } from 'commander';
import { EXPERIMENTAL_MEANING } from '../packages/holdfast/src/cli/help/stability.ts';
import { loadProgram } from '../packages/holdfast/src/cli/program.ts';
import { ERROR_CODES } from '../packages/holdfast/src/model/errors.ts';
import { PUBLIC_ENTRY_POINTS } from './workspaces.mjs';

/** The entry points that follow semver (docs/stability.md), with their purpose. */
const STABLE: Readonly<Record<string, string>> = {
  '.': '`connect`, and the client with its locks, elections, semaphores and schedules. Also the types of `holdfast` and its jobs',
  './guard': 'The types that all guards share',
  './postgres': '`holdfast` on PostgreSQL',
  './mysql': '`holdfast` on MySQL and MariaDB',
  './sqlite': '`holdfast` on SQLite',
  './mongodb': '`holdfast` on MongoDB',
  './guard/file': 'Guards the files of a folder',
  './guard/redis': 'Guards commands to Redis',
  './testing': 'A backend in memory, faults and clocks for your tests',
  './nestjs': 'A module and decorators for NestJS',
  './metrics': 'Metrics for Prometheus',
  './opentelemetry': 'Traces for OpenTelemetry',
};

const EXPERIMENTAL: Readonly<Record<string, string>> = {
  './guard/signed-tokens': 'The keys with which a guard checks signed tokens',
  './guard/custom': 'The contracts for guards of your own',
  './testing/suites': 'Tests for a backend or a guard of your own',
  './guard/http': 'Guards HTTP handlers and services',
  './guard/object': 'Guards objects in a store like S3',
  './guard/stream': 'Guards a device or socket',
  './guard/cache': 'Guards purges of Varnish and nginx',
  './follow': "Fencing for existing code that doesn't pass a `tx`",
  './http': 'HTTP handlers to mount in your own server',
  './offline': 'Coordination for machines that are often offline',
  './backend': 'The contract of a backend, to write your own',
  './redlock': 'The interface of redlock 5, with tokens',
  './web-locks': 'The Web Locks API across processes and machines, with tokens',
  './kubernetes': 'Elections and locks on Kubernetes Leases',
  '@holdfast/byzantine': 'Witnesses that cosign locks and file metadata, in a separate package',
};

interface EntryPoint {
  readonly name: string;
  readonly source: string;
  readonly types: string;
  readonly about: string;
  readonly isStable: boolean;
}

export function listEntryPoints(): EntryPoint[] {
  return PUBLIC_ENTRY_POINTS.map(({ name, source, types }) => {
    const path = name.replace(/^holdfast/, '.');
    const about = STABLE[path] ?? EXPERIMENTAL[path];
    if (!about) throw new Error(`describe the entry point ${name} in scripts/reference.ts`);
    return { name, source, types, about, isStable: path in STABLE };
  });
}

export function describeEntryPoints(): string {
  const tabulate = (entries: readonly EntryPoint[]): string =>
    toTable(
      ['import from', 'purpose'],
      entries.map(({ name, source, about }) => [`[\`${name}\`](../../../${source})`, about]),
    );
  const entries = listEntryPoints();
  return `# Entry points

On the site (\`npm run site\`), each entry point has a page that is generated from its types.

## Stable

These [follow semver](../../stability.md), except for the names, methods and options that are marked as experimental.

${tabulate(entries.filter(({ isStable }) => isStable))}

## Experimental

These may change in a minor release.

${tabulate(entries.filter(({ isStable }) => !isStable))}
`;
}

export async function describeCommands(): Promise<string> {
  const program = await loadProgram();
  const commands = listVisible(program);
  const rows = commands.map((command) => [
    `[\`${command.name()}\`](#holdfast-${command.name()})`,
    escapeProse(program.createHelp().subcommandDescription(command)),
  ]);
  return `# Commands

\`holdfast help COMMAND\` prints the same texts. [The guide](../guides/command-line.md) shows the commands at work.
Commands and options are stable unless they are marked as experimental. Those ${EXPERIMENTAL_MEANING}.

${toTable(['command', 'purpose'], rows)}

${commands.flatMap((command) => describeCommand(command, ['holdfast'])).join('\n\n')}
`;
}

function listVisible(parent: Command): Command[] {
  return new Help().visibleCommands(parent).filter((command) => command.name() !== 'help');
}

function describeCommand(command: Command, parents: readonly string[]): string[] {
  const path = [...parents, command.name()];
  const help = command.createHelp();
  const options = help.visibleOptions(command).filter(({ long }) => long !== '--help');
  const rows = [
    ...help.visibleArguments(command).map((one) => [one.name(), help.argumentDescription(one)]),
    ...options.map((one) => [one.flags, help.optionDescription(one)]),
  ].map(([term, about]) => [`\`${term}\``, escapeProse(about!)]);
  const [summary = '', ...paragraphs] = help.commandDescription(command).split('\n\n');
  return [
    `${'#'.repeat(path.length)} ${path.join(' ')}`,
    escapeProse(
      summary.replace(/^(.)(.*?)\.?$/m, (_, first, rest) => `${first.toUpperCase()}${rest}.`),
    ),
    toBlock(`${path.join(' ')} ${command.usage()}`),
    // As in the help, indented paragraphs are examples.
    ...paragraphs.map((text) =>
      text.startsWith(' ') ? toBlock(text.replace(/^ {2}/gm, '')) : escapeProse(text),
    ),
    ...(rows.length > 0 ? [toTable(['option', 'meaning'], rows)] : []),
    ...listVisible(command).flatMap((verb) => describeCommand(verb, path)),
  ];
}

export function describeErrors(): string {
  const rows = Object.entries(ERROR_CODES).map(([code, text]) => [`\`${code}\``, text]);
  return `# Errors

Every failure of Holdfast is a \`HoldfastError\`. Its \`code\` stays the same across versions; its \`message\` is for people and
may change.

\`\`\`ts
// report.ts
import { connect, HoldfastError } from 'holdfast';

const locks = await connect('./locks');
try {
  await locks.withLock('report', () => console.log('working'), { waitTimeout: '5s' });
} catch (error) {
  if (!HoldfastError.is(error, 'not-acquired')) throw error;
  console.log('another process is still at work');
} finally {
  await locks.close();
}
\`\`\`

Unlike \`instanceof\`, \`HoldfastError.is\` also works when two copies of the package are loaded.

## Did it happen?

| \`error.outcome\` | meaning |
|---|---|
| \`rejected\` | Nothing has changed. |
| \`unknown\` | The operation may have taken effect. Check that before you repeat it. |

## Codes

${toTable(['code', 'meaning'], rows)}
`;
}

function toTable(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const toCell = (text: string): string => text.replaceAll('|', '\\|').replaceAll('\n', ' ');
  return [head, head.map(() => '---'), ...rows]
    .map((row) => `| ${row.map(toCell).join(' | ')} |`)
    .join('\n');
}

function toBlock(text: string): string {
  return `\`\`\`text\n${text}\n\`\`\``;
}

function escapeProse(text: string): string {
  return text.replace(/`[^`]*`|[<*]/g, (found) => (found.length > 1 ? found : `\\${found}`));
}
