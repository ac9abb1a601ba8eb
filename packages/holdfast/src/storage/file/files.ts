/**
 * The names of the files in a store's directory.
 *
 *   owner-<term>                   names the owner of the directory; see `owner.ts`
 *   former-<term>-<random>         the link of a former owner, until it is proven that this one has ended
 *   checkpoint-<term>-<sequence>   the whole table after the batch with this sequence number
 *   journal-<term>-<number>        the batches since then, in segments
 *   spare-<term>                   reserved disk space for the next checkpoint
 *   held-<term>                    the same, but the former owner may still write to it
 *   spare-journal                  an empty segment for the journal of the next owner
 *   epoch                          how far the store has come; see `progress-file.ts`
 *   draft-…                        a file that a process is writing
 *   *.sock, process-…              sockets of owners, and of all processes that share the directory
 */
import { readdirSync, rmSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { isBusy } from '../../base/node/busy-file.ts';

export interface SegmentName {
  readonly term: number;
  readonly number: number;
}

export interface CheckpointName {
  readonly term: number;
  readonly sequence: number;
}

export function segmentFile({ term, number }: SegmentName): string {
  return `journal-${term}-${number}`;
}

export function checkpointFile({ term, sequence }: CheckpointName): string {
  return `checkpoint-${term}-${sequence}`;
}

export function spareFile(term: number): string {
  return `spare-${term}`;
}

/** The name of the spare file while its process has it open. */
export function draftCheckpointFile(term: number): string {
  return `draft-checkpoint-${term}`;
}

/** The name of that file after a takeover, for as long as the former owner may write to it. */
export function heldFile(term: number): string {
  return `held-${term}`;
}

export const SPARE_JOURNAL = 'spare-journal';
const SEGMENT = /^journal-(\d+)-(\d+)$/;
const CHECKPOINT = /^checkpoint-(\d+)-(\d+)$/;

/** The journal segments in the order in which they were written. */
export function segmentsIn(directory: string): SegmentName[] {
  return numbersIn(directory, SEGMENT).map(([term, number]) => ({ term, number }));
}

/** The checkpoints, oldest first. */
export function checkpointsIn(directory: string): CheckpointName[] {
  return numbersIn(directory, CHECKPOINT).map(([term, sequence]) => ({ term, sequence }));
}

/** The terms of all owners that a link names, oldest first. */
export function ownerTermsIn(directory: string): number[] {
  return numbersIn(directory, /^owner-(\d+)$/).map(([term]) => term);
}

export function formerOwnersIn(directory: string): [term: number, random: number][] {
  return numbersIn(directory, /^former-(\d+)-(\d+)$/);
}

/** Files that an empty directory may contain: of an interrupted start, a mount point, or an editor. */
export const HARMLESS: RegExp =
  /^(\..*|lost\+found|epoch|(owner|former)-[\d-]+|draft-.*|(spare|held)-.*|process-[0-9a-f]+|.*\.sock~?)$/;

/** Removes segments that a checkpoint has made superfluous. */
export async function removeSegmentsBefore(directory: string, first: SegmentName): Promise<void> {
  for (const name of segmentsIn(directory)) {
    if (!isBefore(name, first)) continue;
    await rm(join(directory, segmentFile(name)), { force: true }).catch((error) => {
      // Windows may list a deleted segment, and refuse all access to it, until a paused former owner closes it.
      if (!isBusy(error)) throw error;
    });
  }
}

export function isBefore(a: SegmentName, b: SegmentName): boolean {
  return a.term < b.term || (a.term === b.term && a.number < b.number);
}

function numbersIn(directory: string, pattern: RegExp): [number, number][] {
  return readdirSync(directory)
    .map((name) => pattern.exec(name))
    .filter((match) => match !== null)
    .map((match): [number, number] => [Number(match[1]), Number(match[2] ?? 0)])
    .sort((a, b) => a[0] - b[0] || a[1] - b[1]);
}

/** Removes the unfinished files of owners before `term`. */
export function removeLeftovers(directory: string, term: number): void {
  for (const name of readdirSync(directory)) {
    const [, found] = /^draft-(?:journal|epoch)-([0-9]+)/.exec(name) ?? [];
    if (found && Number(found) < term) rmSync(join(directory, name), { force: true });
  }
}
