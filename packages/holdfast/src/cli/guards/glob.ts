/**
 * Returns the regular expression for a text in which `*` stands for any characters. It does not backtrack between stars,
 * because a long path from a client would otherwise block the process for minutes.
 */
export function globPattern(glob: string): RegExp {
  const [first, ...middle] = glob
    .split('*')
    .map((part) => part.replace(/[.+?^${}()|[\]\\]/g, '\\$&'));
  const last = middle.pop();
  // A lookahead keeps its first match, and the first occurrence of a part leaves most room for the others.
  const found = middle.map((part, i) => `(?=([^]*?${part}))\\${i + 1}`).join('');
  return new RegExp(`^${first}${found}${last === undefined ? '' : `[^]*${last}`}$`);
}
