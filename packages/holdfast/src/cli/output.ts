/**
 * Everything that the commands print. Names, values and errors come from other programs, so each line has its control
 * characters escaped, line feeds too. A text can then neither control the terminal nor forge a line. JSON on one line
 * keeps its meaning.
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

/** Prints a text for people, or with `--json` a value for programs. */
export function printResult(isJson: boolean | undefined, lines: Lines, json: unknown): void {
  print(isJson ? JSON.stringify(json) : lines);
}

/** Keeps line feeds and tabs. Only for a text that is the whole output, such as a script. */
export function printDocument(text: string): void {
  console.log(text.replace(/[^\n\t]+/g, escapeControls));
}

/** A file or a pipe gets exactly the stored value. */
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

/** Prints to standard error, and leaves the cursor in the line. */
export function printPrompt(text: string): void {
  process.stderr.write(escapeControls(text));
}

let printed = Promise.resolve();

/** Prints a line to standard error in another thread, so that a full pipe does not delay the renewal of locks. */
export function printInBackground(line: string): void {
  const text = `${escapeControls(line)}\n`;
  printed = printed.then(() => new Promise((resolve) => write(2, text, () => resolve())));
}
