/**
 * File names in a store's directory. A term is a number that increases with each new owner.
 *
 *   owner-<term>                  a link that identifies the current owner (see `owner.ts`)
 *   former-<term>-<random>        a previous owner's link, kept until it's known to have exited
 *   checkpoint-<term>-<sequence>  the whole table as of the batch with this sequence number
 *   journal-<term>-<number>       a segment of batches written since the checkpoint
 *   spare-<term>                  disk space reserved for the next checkpoint
 *   held-<term>                   a spare file that a previous owner might still write to
 *   spare-journal                 an empty journal segment reserved for the next owner
 *   epoch                         the store's latest known position (see `progress-file.ts`)
 *   draft-…                       a file that's still being written
 *   *.sock, process-…             sockets for owners, and for every process sharing the directory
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

/** The spare file's name while its process has it open. */
export function draftCheckpointFile(term: number): string {
  return `draft-checkpoint-${term}`;
}

/** The spare file's name after a takeover, while the previous owner might still write to it. */
export function heldFile(term: number): string {
  return `held-${term}`;
}

export const SPARE_JOURNAL = 'spare-journal';
const SEGMENT = /^journal-(\d+)-(\d+)$/;
const CHECKPOINT = /^checkpoint-(\d+)-(\d+)$/;

/** Lists the journal segments, oldest first. */
export function segmentsIn(directory: string): SegmentName[] {
  return numbersIn(directory, SEGMENT).map(([term, number]) => ({ term, number }));
}

/** Lists the checkpoints, oldest first. */
export function checkpointsIn(directory: string): CheckpointName[] {
  return numbersIn(directory, CHECKPOINT).map(([term, sequence]) => ({ term, sequence }));
}

/** Lists the terms of all `owner-` links, oldest first. */
export function ownerTermsIn(directory: string): number[] {
  return numbersIn(directory, /^owner-(\d+)$/).map(([term]) => term);
}

export function formerOwnersIn(directory: string): [term: number, random: number][] {
  return numbersIn(directory, /^former-(\d+)-(\d+)$/);
}

/**
 * Files to ignore when checking that a directory is empty. They come from interrupted startups,
 * mount points, and editors.
 */
export const HARMLESS: RegExp =
  /^(\..*|lost\+found|epoch|(owner|former)-[\d-]+|draft-.*|(spare|held)-.*|process-[0-9a-f]+|.*\.sock~?)$/;

/** Removes segments that a checkpoint has made obsolete. */
export async function removeSegmentsBefore(directory: string, first: SegmentName): Promise<void> {
  for (const name of segmentsIn(directory)) {
    if (!isBefore(name, first)) continue;
    await rm(join(directory, segmentFile(name)), { force: true }).catch((error) => {
      // Windows may list a deleted segment but deny access until a paused previous owner closes it.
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

/** Removes unfinished files left by owners before `term`. */
export function removeLeftovers(directory: string, term: number): void {
  for (const name of readdirSync(directory)) {
    const [, found] = /^draft-(?:journal|epoch)-([0-9]+)/.exec(name) ?? [];
    if (found && Number(found) < term) rmSync(join(directory, name), { force: true });
  }
}
