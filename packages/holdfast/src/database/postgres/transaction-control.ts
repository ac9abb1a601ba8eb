/** Finds the statements of an SQL text that begin or end a transaction. */

import { controlError } from '../../guard/contract.ts';
import { invalidArgument } from '../../model/errors.ts';

/** `rollback to SAVEPOINT` is not one of them. */
const CONTROL =
  /^(begin|start\s+transaction|commit|end|abort|prepare\s+transaction|rollback(?!(\s+(work|transaction))?\s+to\b))\b/i;

/** Within a name, an `e` or a `$` begins no string. */
const OUTSIDE_NAME = String.raw`(?<![\w$\x80-\uffff])`;
const QUOTE_OR_COMMENT = new RegExp(
  [
    `'[^']*'`,
    `"[^"]*"`,
    String.raw`${OUTSIDE_NAME}[eE]'[^'\\]*(?:(?:\\.|'(?:\s|--[^\r\n]*[\r\n])*')[^'\\]*)*'`,
    String.raw`${OUTSIDE_NAME}(\$(?!\d)[\w\x80-\uffff]*\$).*?\1`,
    String.raw`--[^\r\n]*`,
    String.raw`/\*`,
  ].join('|'),
  's',
);
/** The body of a function can be written without quotes. Its `end` is no commit. */
const FUNCTION_BODY =
  /\b(create|replace)\s+(function|procedure)\b[^;]*?\bbegin\s+atomic\b(.*?;)??\s*end\b/gis;

/** For adapters of `guardDatabase`: refuses a text that begins or ends a transaction of PostgreSQL. Errors: `invalid-argument`. */
export function refuseTransactionControl(text: string): void {
  if (typeof text !== 'string') throw invalidArgument('expected the statement as a string');
  const control = findTransactionControl(text);
  if (control) throw controlError(control);
}

/** Returns the first such statement, without its comments and quoted parts. */
export function findTransactionControl(text: string): string | undefined {
  return withoutQuotesAndComments(text)
    .replace(FUNCTION_BODY, ' ')
    .split(';')
    .map((statement) => statement.trim())
    .find((statement) => CONTROL.test(statement));
}

function withoutQuotesAndComments(text: string): string {
  let code = '';
  let rest = text;
  for (;;) {
    const found = QUOTE_OR_COMMENT.exec(rest);
    if (!found) return code + rest;
    code += `${rest.slice(0, found.index)} `;
    rest = rest.slice(found.index);
    rest = rest.slice(found[0] === '/*' ? blockCommentLength(rest) : found[0].length);
  }
}

/** In PostgreSQL, block comments nest. */
function blockCommentLength(text: string): number {
  let depth = 0;
  for (const delimiter of text.matchAll(/\/\*|\*\//g)) {
    depth += delimiter[0] === '/*' ? 1 : -1;
    if (depth === 0) return delimiter.index + 2;
  }
  return text.length;
}
