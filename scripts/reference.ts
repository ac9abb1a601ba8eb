/** Generates the checked-in reference pages for entry points, CLI commands, and error codes. */

import { type Command, Help } from 'commander';
import { EXPERIMENTAL_MEANING } from '../packages/holdfast/src/cli/help/stability.ts';
import { loadProgram } from '../packages/holdfast/src/cli/program.ts';
import { ERROR_CODES } from '../packages/holdfast/src/model/errors.ts';
import { PUBLIC_ENTRY_POINTS } from './workspaces.mjs';

/** The entry points that follow semver (docs/stability.md), with their purpose. */
const STABLE: Readonly<Record<string, string>> = {
  '.': '`connect` and the lock client, with locks, elections, semaphores, and schedules. Also exports the types for the `holdfast` object and its jobs',
  './guard': 'Types shared by all guards',
  './postgres': 'Locks, transactions, and jobs on PostgreSQL',
  './mysql': 'Locks, transactions, and jobs on MySQL and MariaDB',
  './sqlite': 'Locks, transactions, and jobs on SQLite',
  './mongodb': 'Locks, transactions, and jobs on MongoDB',
  './guard/file': 'Fencing for files in a directory',
  './guard/redis': 'Fencing for Redis data',
  './testing': 'An in-memory backend, fault injection, and clocks for your tests',
  './nestjs': 'A module and decorators for NestJS',
  './metrics': 'Prometheus metrics',
  './opentelemetry': 'OpenTelemetry tracing',
  '@holdfast/etcd':
    'The etcd lock backend, in a separate package. You only import it if you bundle your application',
};

const EXPERIMENTAL: Readonly<Record<string, string>> = {
  './guard/custom': 'Interfaces for writing a custom guard',
  './testing/suites': 'Conformance tests for custom backends and guards',
  './guard/http': 'Fencing for HTTP handlers and services',
  './guard/object': 'Fencing for S3 and other object stores',
  './guard/stream': 'Fencing for devices and sockets',
  './guard/cache': 'Fencing for Varnish and nginx cache purges',
  './follow': "Fencing for existing code that doesn't pass a `tx`",
  './http': 'HTTP handlers to mount in your own server',
  './offline': 'Coordination for machines that are often offline',
  './backend': 'The interface for writing a custom lock backend',
  './redlock': 'The redlock 5 API, with fencing tokens',
  './web-locks': 'The Web Locks API across processes and machines, with fencing tokens',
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
    if (!about) throw new Error(`Add a description for ${name} to scripts/reference.ts.`);
    return { name, source, types, about, isStable: path in STABLE };
  });
}

export function describeEntryPoints(): string {
  const tabulate = (entries: readonly EntryPoint[]): string =>
    toTable(
      ['Import from', 'Purpose'],
      entries.map(({ name, source, about }) => [`[\`${name}\`](../../../${source})`, about]),
    );
  const entries = listEntryPoints();
  return `# API reference

On the documentation site (\`npm run site\`), each type and module below links to its own page. In the repository, it links to the source.

## Main types

- [\`Holdfast\`](../../../packages/holdfast/src/database/holdfast.ts) is the object that \`createHoldfast\` returns. **Start here if you have a database.** It has \`withLock\`, \`defineJob\`, \`schedule\`, and \`election\`.
- [\`JobHandle\`](../../../packages/holdfast/src/jobs/calls.ts) is what \`defineJob\` returns, and [\`Job\`](../../../packages/holdfast/src/jobs/calls.ts) is what a job's handler receives.
- [\`LockClient\`](../../../packages/holdfast/src/client/client.ts) is what \`connect\` returns. It holds locks around any code, and doesn't need a database.
- [\`Grant\`](../../../packages/holdfast/src/client/grant.ts) is a lock that you hold, along with its fencing token.
- [\`Election\`](../../../packages/holdfast/src/client/primitives/election.ts) chooses one leader among your processes.
- [\`HoldfastError\`](../../../packages/holdfast/src/model/errors.ts) is what Holdfast throws, and it has an [error code](../errors.md).

## Stable modules

These modules [follow semver](../../stability.md), except for any exports, methods, and options that are marked as experimental.

${tabulate(entries.filter(({ isStable }) => isStable))}

## Experimental modules

These modules may change in a minor release.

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
  return `# CLI commands

This page lists every command and option. You can get the same help in your terminal with \`holdfast help COMMAND\`. For examples, see [Locks in shell scripts](../guides/command-line.md).

Commands and options are stable unless they're marked as experimental, in which case they ${EXPERIMENTAL_MEANING}.

${toTable(['Command', 'Purpose'], rows)}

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
    // The help text indents its examples, so render indented paragraphs as code.
    ...paragraphs.map((text) =>
      text.startsWith(' ') ? toBlock(text.replace(/^ {2}/gm, '')) : escapeProse(text),
    ),
    ...(rows.length > 0 ? [toTable(['Option', 'Description'], rows)] : []),
    ...listVisible(command).flatMap((verb) => describeCommand(verb, path)),
  ];
}

export function describeErrors(): string {
  const rows = Object.entries(ERROR_CODES).map(([code, text]) => [`\`${code}\``, text]);
  return `# Error codes

When a Holdfast operation fails, it throws a \`HoldfastError\`. Check the error's \`code\`, which is stable across versions. Don't match on \`message\`, because its wording may change.

\`\`\`ts
// report.ts
import { connect, HoldfastError } from 'holdfast';

const locks = await connect('./locks');
try {
  await locks.withLock('report', () => console.log('working'), { waitTimeout: '5s' });
} catch (error) {
  if (!HoldfastError.is(error, 'not-acquired')) throw error;
  console.log('another process still holds the lock');
} finally {
  await locks.close();
}
\`\`\`

Unlike \`instanceof\`, \`HoldfastError.is\` also works when two copies of the package are loaded.

## Did the operation take effect?

An error doesn't always mean that nothing happened. For example, a commit can succeed just before the connection drops. Check \`error.outcome\` to see which case you're in:

| Outcome | Meaning |
|---|---|
| \`rejected\` | Nothing changed. If the call ran your callback in a database transaction, that transaction didn't commit. |
| \`unknown\` | The operation may have taken effect. Find out whether it did before you retry. |

## Codes

${toTable(['Code', 'Meaning'], rows)}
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
