/**
 * The process under test. It runs a scripted workload on a directory's store, and prints one line
 * to stdout for each response:
 *
 * - `open`: the store is open.
 * - `a INDEX REVISION`: a put was acknowledged.
 * - `e CODE`: a put was rejected or lost. No acknowledgment may follow.
 * - `end`: the script finished and the backend is closed.
 *
 * `ack` sets when a put counts as acknowledged, which is normally `after` its response. The
 * controls use `early` (as soon as it's sent) and `swallow` (even if it fails).
 */

import { writeSync } from 'node:fs';
import { LocksWriter, type WriterOptions } from '#support/locks-writer.ts';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';
import { Journal } from '../../../../packages/holdfast/src/storage/file/journal/journal.ts';
import { Ownership } from '../../../../packages/holdfast/src/storage/file/owner.ts';

export interface Script {
  readonly path: string;
  readonly from: number;
  readonly count: number;
  readonly outstanding: number;
  readonly ack: 'after' | 'early' | 'swallow';
  readonly valueBytes: number;
  /** Options for opening the store, such as its segment size or an owner to take over from. */
  readonly options?: WriterOptions;
  /** Makes the process ignore a takeover of its store. Only controls use this. */
  readonly ignoresTakeover?: boolean;
}

const script = JSON.parse(process.argv[2] ?? '{}') as Script;

/** Prints a line synchronously, so that a kill can't lose it. */
function report(line: string): void {
  writeSync(1, `${line}\n`);
}

async function run(): Promise<void> {
  if (script.ignoresTakeover) {
    Ownership.prototype.ensureOwned = () => {};
    // Also hide that the journal was deleted, which is the other way an owner notices a takeover.
    Object.defineProperty(Journal.prototype, 'isDeleted', { value: false });
  }
  const backend = await LocksWriter.open(script.path, script.options);
  report('open');
  const padding = 'x'.repeat(script.valueBytes);
  const last = script.from + script.count;
  let next = script.from;
  let hasFailed = false;
  const worker = async (): Promise<void> => {
    while (next < last && !(hasFailed && script.ack === 'after')) {
      const index = next++;
      if (script.ack === 'early') report(`a ${index} 0`);
      try {
        const revision = await backend.write(`key/${index}`, padding);
        if (script.ack !== 'early') report(`a ${index} ${revision}`);
      } catch (error) {
        hasFailed = true;
        report(`e ${HoldfastError.from(error).code}`);
        if (script.ack === 'swallow') report(`a ${index} 0`);
      }
    }
  };
  await Promise.all(Array.from({ length: script.outstanding }, worker));
  await backend.close();
  report('end');
}

run().catch((error: unknown) => {
  report(`e ${HoldfastError.from(error).code}`);
  console.error(error);
  process.exit(9);
});
