/**
 * Replaces the mark file on Windows, where a file that other processes have open can be renamed but
 * not overwritten. The file is missing between `beginReplacement` and `finishReplacement`. If the
 * process crashes in that window, the next process finishes the job. Both functions require the
 * directory's lock.
 */
import { readdirSync, renameSync, statSync, unlinkSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { retryWhileBusy } from '../../base/node/busy-file.ts';
import { unlessMissing } from '../../base/node/directories.ts';
import { randomId } from '../../base/node/system.ts';

const RETIRED = 'marks.retired-';

/** `draft` must be complete and synced. After an error, the old file is still in place. */
export async function beginReplacement(draft: string, path: string): Promise<void> {
  await retryWhileBusy(() => renameSync(draft, `${path}.ready`));
  // A deleted file can keep its name until every process has closed it, so use a new name each
  // time.
  const retired = join(dirname(path), RETIRED + randomId());
  await retryWhileBusy(() => unlessMissing(() => renameSync(path, retired)));
}

/** Does nothing unless a replacement is in progress. */
export async function finishReplacement(path: string): Promise<void> {
  if (statSync(path, { throwIfNoEntry: false })) return;
  await retryWhileBusy(() => unlessMissing(() => renameSync(`${path}.ready`, path)));
  for (const name of readdirSync(dirname(path)).filter((one) => one.startsWith(RETIRED))) {
    try {
      unlinkSync(join(dirname(path), name));
    } catch {
      // Leaving an old copy is harmless. It goes away once it's closed, or at the next replacement.
    }
  }
}
