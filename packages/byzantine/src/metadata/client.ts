/**
 * Reads and commits file metadata through a sequencer. The sequencer isn't trusted, so only proofs
 * count. Even an error response doesn't tell us whether a commit was applied.
 */

import { HoldfastError } from 'holdfast';
import { abortError, systemRandom, withOutcome } from 'holdfast/backend';
import {
  abortable,
  backoff,
  type Certification,
  errorMessage,
  type SerialQueue,
} from 'holdfast/internal';
import type { WitnessGroup } from '../group.ts';
import { checkMark, hashCommit, markKey, readMark, signCommit, type Writer } from './commit.ts';
import type { Head, MetadataLog, State } from './log.ts';
import type { SequencerRequest } from './sequencer.ts';
import type { Update } from './trie.ts';
import { exchangeHeads } from './witnessing.ts';

const RETRY_MS_MAX = 200;

/** The context for one read or commit of file metadata. */
export interface MetadataCall {
  readonly log: MetadataLog;
  readonly group: WitnessGroup;
  readonly signal: AbortSignal;
  send(request: string): Promise<string>;
}

export interface Holder extends Writer {
  readonly certification: Certification;
  /**
   * The log's commit number after this holder's last commit. A standby sequencer has to catch up to
   * that number before it responds.
   */
  atLeast: number;
  /**
   * Runs this holder's calls one at a time, because the log only remembers the last commit under
   * each lock.
   */
  readonly queue: SerialQueue;
}

/** Reads a certified state that includes every commit acknowledged or read before this call. */
export async function readFresh(call: MetadataCall, keys?: readonly string[]): Promise<State> {
  const heads = await askForHeads(call);
  const atLeast = heads[0]!.number;
  const state = await retry(call, 'the sequencer', () => askSequencer(call, { atLeast, keys }));
  const { number } = state.head;
  if (number < atLeast) {
    throw new HoldfastError(
      'invalid-proof',
      `The sequencer returned commit ${number}, but the witnesses have already seen commit ${atLeast}.`,
    );
  }
  if (heads.some((head) => head.number < number)) await askForHeads(call, state.head);
  return state;
}

/**
 * Commits changes, and resolves once a quorum of witnesses has stored the new head. It only signs
 * the changes a second time if it has proof that the first commit can never be applied.
 */
export async function commitChanges(
  call: MetadataCall,
  holder: Holder,
  changes: readonly Update[],
): Promise<void> {
  const key = markKey(holder);
  let isInDoubt = false;
  try {
    // Read the lock's current mark first, because a commit that's based on an outdated mark can
    // never be applied.
    const { atLeast } = holder;
    let state = await retry(call, 'the sequencer', () =>
      askSequencer(call, { atLeast, keys: [key] }),
    );
    for (;;) {
      checkMark(state.trie, holder);
      const { number } = state.head;
      const previous = readMark(state.trie, holder).digest;
      const commit = signCommit(
        { origin: call.log.origin, previous, changes },
        holder.certification,
      );
      // A commit without changes is only a fence, so it's safe to retry and is never in doubt.
      isInDoubt = changes.length > 0;
      state = await retry(call, 'the sequencer', async () => {
        const response = await askSequencer(call, { commit });
        if (response.head.number > number && readMark(response.trie, holder).digest !== previous)
          return response;
        throw new HoldfastError('unavailable', "The commit hasn't been certified.");
      });
      const mark = readMark(state.trie, holder);
      if (mark.digest === hashCommit(commit)) break;
      if (mark.previous === previous) isInDoubt = false;
      if (isInDoubt)
        throw new HoldfastError(
          'stale-token',
          `Can't tell whether this commit was applied, because a later commit was made under lock "${holder.lock}".`,
        );
    }
    holder.atLeast = state.head.number;
    await askForHeads(call, state.head);
  } catch (error) {
    throw withOutcome(HoldfastError.from(error), isInDoubt ? 'unknown' : 'rejected');
  }
}

function askForHeads(call: MetadataCall, offered?: Head): Promise<Head[]> {
  const { log, group, signal } = call;
  const options = { clock: group.clock, fetch: group.fetch, signal };
  return retry(call, 'the witnesses', () =>
    exchangeHeads(log, options, { offered }).catch((error) => {
      if (!HoldfastError.is(error, 'stale-token')) throw error;
      throw new HoldfastError('invalid-proof', `${log.origin} is not current: ${error.message}`);
    }),
  );
}

async function askSequencer(
  { log, send, signal }: MetadataCall,
  request: SequencerRequest,
): Promise<State> {
  const response = await abortable(send(JSON.stringify(request)), signal).catch((error) => {
    throw new HoldfastError('unavailable', errorMessage(error?.cause ?? error));
  });
  try {
    return log.readState(response);
  } catch (error) {
    throw new HoldfastError(
      'invalid-proof',
      `The sequencer's response is invalid: ${errorMessage(error)}`,
    );
  }
}

/** Retries a request until the call times out or is aborted. An invalid proof isn't retried. */
async function retry<T>(
  { group, signal }: MetadataCall,
  party: string,
  ask: () => Promise<T>,
): Promise<T> {
  let why = 'The request timed out.';
  for (let attempt = 0; !signal.aborted; attempt++) {
    try {
      return await ask();
    } catch (error) {
      if (HoldfastError.is(error, 'invalid-proof')) throw error;
      if (!signal.aborted) why = errorMessage(error);
    }
    await backoff(
      { clock: group.clock, random: systemRandom },
      attempt,
      RETRY_MS_MAX,
      signal,
    ).catch(() => {});
  }
  if (HoldfastError.is(signal.reason, 'unavailable'))
    throw new HoldfastError('unavailable', `The request to ${party} failed: ${why}`);
  throw abortError(signal, 'rejected');
}
