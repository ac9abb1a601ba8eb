/** Parses the status of a process, as Linux shows it. */

/** The fields of a file `/proc/PID/stat` after the name of the program, which may contain spaces and parentheses. */
export function statFields(stat: string): string[] {
  return stat.slice(stat.lastIndexOf(')') + 2).split(' ');
}
