/**
 * Defines which commands and options are stable, for both the help output and the reference docs.
 */

/** These commands and their subcommands are stable. All others are experimental. */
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

/** Experimental options on otherwise stable commands. */
const EXPERIMENTAL_OPTIONS = ['lead --address'];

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
