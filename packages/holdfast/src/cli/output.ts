/**
 * All CLI output goes through here. Names, values, and errors come from other programs, so we
 * escape control characters, including newlines. That keeps them from controlling the terminal or
 * forging a line of output. Escaping doesn't change the meaning of single-line JSON.
 */
import { write } from 'node:fs';
import { escapeControls } from '../base/text.ts';

/** A string is always one line. */
export type Lines = string | readonly string[];

function escapeLines(lines: Lines): string {
  return [lines].flat().map(escapeControls).join('\n');
}

export function print(lines: Lines): void {
  console.log(escapeLines(lines));
}

/** Prints to standard error. */
export function printMessage(lines: Lines): void {
  console.error(escapeLines(lines));
}

/** Prints one line with tabs between its fields. */
export function printFields(fields: readonly string[]): void {
  console.log(fields.map(escapeControls).join('\t'));
}

/** Prints human-readable lines, or JSON if `--json` was passed. */
export function printResult(isJson: boolean | undefined, lines: Lines, json: unknown): void {
  print(isJson ? JSON.stringify(json) : lines);
}

/**
 * Preserves newlines and tabs. Only use this when the text is the command's entire output, such as
 * a script.
 */
export function printDocument(text: string): void {
  console.log(text.replace(/[^\n\t]+/g, escapeControls));
}

/** Prints a stored value, which is only escaped if the output is a terminal. */
export function printValue(value: string): void {
  if (process.stdout.isTTY) printDocument(value);
  else process.stdout.write(value);
}

/** Resolves to false if the line could not be written. */
export function tryPrint(line: string): Promise<boolean> {
  return new Promise((resolve) =>
    process.stdout.write(`${escapeControls(line)}\n`, (error) => resolve(!error)),
  );
}

let printed = Promise.resolve();

/**
 * Writes a line to standard error from another thread, so that a full pipe can't delay lease
 * renewals.
 */
export function printInBackground(line: string): void {
  const text = `${escapeControls(line)}\n`;
  printed = printed.then(() => new Promise((resolve) => write(2, text, () => resolve())));
}
