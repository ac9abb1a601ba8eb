/** The flag and the messages for commands that could run a job after newer jobs with its ordering key. */
import type { JobFilter } from '../../model/jobs.ts';
import { OUT_OF_ORDER } from '../../operator/advice.ts';
import type { Outcome } from '../../operator/repairs.ts';
import { printMessage } from '../output.ts';
import { formatCommand, indent } from './print.ts';
import type { CommandStores } from './stores.ts';

export const INCLUDE_ORDERED_OPTION = [
  '--include-ordered',
  'Confirm that a job with an ordering key may run again, even though newer jobs with that key may already have run',
] as const;

/** Warns that ordered jobs may run out of order. Call this before changing any jobs. */
export function warnIfIncluded(includeOrdered: boolean | undefined): void {
  if (includeOrdered)
    printMessage(`holdfast: Including jobs with an ordering key. ${OUT_OF_ORDER}`);
}

/** Returns the outcome's text, followed by the command that retries the ordered jobs that were skipped. */
export function formatBulkOutcome(
  { text, skipped }: Outcome,
  { name, parent }: JobFilter,
  stores: CommandStores,
): string[] {
  if (!skipped?.orderingKey) return [text];
  const run = parent ? [`--run=${parent.name}/${parent.id}`] : [];
  const command = formatCommand(stores, 'jobs retry', {
    words: name === undefined ? [] : [name],
    flags: ['--failed', ...run, '--include-ordered'],
  });
  return [
    text,
    "An older job could overwrite a newer one's changes. If that's safe, retry the skipped jobs with:",
    ...indent([command]),
  ];
}
