/** Shell quoting for the commands that the console and CLI suggest. */
import { toHex, utf8 } from './bytes.ts';

/**
 * Quotes a shell argument if necessary. Control characters are written as escapes such as `\x03`,
 * because a terminal would act on them when the command is pasted.
 */
export function quoteForShell(word: string): string {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word;
  if (!/[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/u.test(word))
    return `'${word.replaceAll("'", `'\\''`)}'`;
  const toEscapes = (found: string): string => toHex(utf8(found)).replace(/../g, '\\x$&');
  return `$'${word.replace(/[\\']/g, '\\$&').replace(/[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu, toEscapes)}'`;
}
