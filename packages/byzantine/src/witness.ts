/**
 * A witness, with its key, its policy, and a record of what it has signed. Each decision is stored
 * durably before the signature is returned.
 */

import { createHash } from 'node:crypto';
import { type Backend, type Clock, HoldfastError } from 'holdfast';
import { type Change, invalidArgument } from 'holdfast/backend';
import type { Bytes } from 'holdfast/internal';
import { signClaims, signedText } from './admission/certificates.ts';
import { setFirstVoteTime, type VoteOptions, Votes } from './admission/votes.ts';
import { toBase64url } from './base64.ts';
import type { Checkpoint } from './checkpoint.ts';
import { Replica } from './metadata/replica.ts';
import {
  parseVerifierKey,
  type SignerKey,
  signNote,
  type VerifierKey,
  WITNESS_KEY,
} from './note.ts';
import { type Policy, requiredSigners } from './policy.ts';
import { RecentResults } from './recent-results.ts';
import { put, SignerStore, unchanged } from './signer-store.ts';
import { readShare, signShare } from './threshold/threshold.ts';

export interface WitnessOptions extends VoteOptions {
  /** The content of this witness's share file, if the policy uses a threshold key. */
  readonly share?: string | undefined;
}

/**
 * Generates a witness's key in an empty store. A founder is part of a new group and has no
 * predecessor's leases to wait for, so it can sign immediately.
 */
export async function createWitness(
  backend: Backend,
  { name, isFounder }: { readonly name: string; readonly isFounder?: boolean | undefined },
): Promise<VerifierKey> {
  const store = await SignerStore.open(backend, WITNESS_KEY, name);
  try {
    if (isFounder) await setFirstVoteTime(store, 0);
    return parseVerifierKey(store.key.text);
  } finally {
    await store.close();
  }
}

export class Witness {
  readonly policy: Policy;
  readonly votes: Votes;
  readonly store: SignerStore;
  readonly #clock: Clock;
  readonly #share: Bytes | undefined;
  readonly #signedShares = new RecentResults<Bytes>();
  readonly #replicas = new Map<unknown, Replica>();

  private constructor(
    store: SignerStore,
    parts: VoteOptions & { readonly votes: Votes },
    share: Bytes | undefined,
  ) {
    this.policy = parts.policy;
    this.votes = parts.votes;
    this.store = store;
    this.#clock = parts.clock;
    this.#share = share;
  }

  /**
   * Throws `invalid-argument` if the policy or share doesn't fit this witness, or any error from
   * `SignerStore.open`.
   */
  static async open(backend: Backend, options: WitnessOptions): Promise<Witness> {
    const { policy, share } = options;
    if (policy.holders.length > 0) requiredSigners(policy);
    const store = await SignerStore.open(backend, WITNESS_KEY);
    try {
      if (!policy.witnesses.some(({ key }) => key.text === store.key.text)) {
        throw invalidArgument(`The policy doesn't list this witness: ${store.key.text}`);
      }
      const secret =
        share === undefined ? undefined : await readShare(share, store.key, policy.threshold);
      return new Witness(store, { ...options, votes: await Votes.open(store, options) }, secret);
    } catch (error) {
      await store.close();
      throw error;
    }
  }

  /** Closes the witness, but leaves its backend open. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.store.close();
  }

  get key(): SignerKey {
    return this.store.key;
  }

  /**
   * Returns this witness's entry for a certificate's signature list. Throws the same errors as
   * `Votes.vote`.
   */
  async signLease(request: string): Promise<string> {
    return toBase64url(signClaims(await this.votes.vote(request), this.key));
  }

  /** Like `signLease`, but returns this witness's share of a threshold signature. */
  async signShare(request: string): Promise<string> {
    if (!this.#share)
      throw new HoldfastError(
        'unsupported',
        'This witness has no share of a threshold key. Start it with --share.',
      );
    const [text, share] = [signedText(await this.votes.vote(request)), this.#share];
    return toBase64url(await this.#signedShares.get(text, () => signShare(text, share)));
  }

  /** Returns this witness's copy of a log. Throws the same errors as `Replica.create`. */
  replicaOf(origin: unknown): Replica {
    const replica = this.#replicas.get(origin) ?? Replica.create(this.store, this.policy, origin);
    this.#replicas.set(origin, replica);
    return replica;
  }

  /** Returns the last checkpoint that this witness signed for a log, including its signature. */
  async checkpoint(originHash: string): Promise<string | undefined> {
    const last = await this.store.get(logKey(originHash));
    return last?.value;
  }

  /**
   * Cosigns a checkpoint and returns the signature line. The caller must already have verified the
   * log's signature. `ensureFollows` receives the last signed checkpoint, and must throw if the new
   * one doesn't extend it. `changes` are stored in the same write as the new checkpoint.
   */
  async signCheckpoint(
    { origin, note }: Checkpoint,
    logSignature: string,
    {
      ensureFollows,
      changes = [],
    }: { ensureFollows(last: string | undefined): void; readonly changes?: readonly Change[] },
  ): Promise<string> {
    const key = logKey(sha256Hex(origin));
    const seconds = Math.floor(this.#clock.wall() / 1_000);
    const line = signNote(note.text, this.key, seconds);
    await this.store.change(async () => {
      const last = await this.store.get(key);
      ensureFollows(last?.value);
      const signed = `${note.text}\n${logSignature}\n${line}\n`;
      return { expect: [unchanged(key, last)], changes: [put(key, signed), ...changes] };
    });
    return line;
  }
}

function logKey(originHash: string): string {
  return `witness/log/${originHash}`;
}

function sha256Hex(value: string): string {
  return createHash('sha256').update(value).digest('hex');
}
