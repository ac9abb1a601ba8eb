/**
 * Compiles a glob in which `*` matches any characters. The regular expression never backtracks
 * between wildcards, because a client could otherwise block the process for minutes by sending a
 * long path.
 */
export function globPattern(glob: string): RegExp {
  const [first, ...middle] = glob
    .split('*')
    .map((part) => part.replace(/[.+?^${}()|[\]\\]/g, '\\$&'));
  const last = middle.pop();
  // Lookaheads don't backtrack. That's fine here, since a part's first occurrence leaves the most
  // room for the rest.
  const found = middle.map((part, i) => `(?=([^]*?${part}))\\${i + 1}`).join('');
  return new RegExp(`^${first}${found}${last === undefined ? '' : `[^]*${last}`}$`);
}
