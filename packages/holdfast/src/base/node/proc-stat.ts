/** Parses Linux's `/proc/PID/stat` format. */

/** Returns the fields after the program name, which can itself contain spaces and parentheses. */
export function statFields(stat: string): string[] {
  return stat.slice(stat.lastIndexOf(')') + 2).split(' ');
}
