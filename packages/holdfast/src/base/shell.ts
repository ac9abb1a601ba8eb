/** Writes the commands that the console and the command suggest. */
import { toHex, utf8 } from './bytes.ts';

/**
 * Quotes a word for a shell if it needs quotes. Control characters are written as `\x03`, because a
 * terminal would execute them when the command is pasted.
 */
export function quoteForShell(word: string): string {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word;
  if (!/[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/u.test(word))
    return `'${word.replaceAll("'", `'\\''`)}'`;
  const toEscapes = (found: string): string => toHex(utf8(found)).replace(/../g, '\\x$&');
  return `$'${word.replace(/[\\']/g, '\\$&').replace(/[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu, toEscapes)}'`;
}
