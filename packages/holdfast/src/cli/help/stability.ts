/** Which commands and options are stable. The help and the reference both take that from here. */

/** Each includes its subcommands. All other commands are experimental. */
const STABLE_COMMANDS = [
  'run',
  'lead',
  'cron',
  'ls',
  'console',
  'doctor',
  'jobs',
  'effects',
  'sql',
  'store',
  'lock who',
  'lock break',
];

/** The options of stable commands that belong to experimental features. */
const EXPERIMENTAL_OPTIONS = ['lead --address', 'store copy --for-server'];

export const EXPERIMENTAL_MEANING = 'may change in a minor release';

/** `path` is the words after `holdfast`. A group is stable if one of its commands is. */
export function isExperimentalCommand(path: readonly string[]): boolean {
  return !STABLE_COMMANDS.some((stable) =>
    stable
      .split(' ')
      .slice(0, path.length)
      .every((word, i) => word === path[i]),
  );
}

export function isExperimentalOption(path: readonly string[], flag: string | undefined): boolean {
  return EXPERIMENTAL_OPTIONS.includes([...path, flag].join(' '));
}
