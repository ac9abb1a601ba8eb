/**
 * Lets a child process talk to the demo's main process. Importing this file also makes the child
 * exit when the main process does.
 */
import type { Command, Report } from './protocol.ts';

// The channel closes when the main process exits, even if it was killed.
process.on('disconnect', () => process.exit());
// Ctrl-C reaches every process in the terminal, and the main process stops its children itself.
process.on('SIGINT', () => {});

/**
 * Resolves once the report has left this process, so that it arrives even if the process freezes
 * next.
 */
export function report(message: Report): Promise<void> {
  return new Promise((resolve) => process.send!(message, () => resolve()));
}

export function onCommand<Type extends Command['type']>(
  type: Type,
  handle: (command: Extract<Command, { type: Type }>) => unknown,
): void {
  process.on('message', (command: Extract<Command, { type: Type }>) => {
    if (command.type === type) handle(command);
  });
}
