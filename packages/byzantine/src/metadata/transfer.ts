/**
 * The client and server sides of the requests that copy leaves. A sequencer sends `put-leaves` to
 * bring a witness up to date, and `get-leaves` to recover what its own store lost. Both are signed
 * with the log's key, so outsiders can't use them to list the files.
 */
import { sign, verify } from 'node:crypto';
import { HoldfastError } from 'holdfast';
import { type Bytes, EMPTY, errorMessage, linkAbort, parseObject, utf8 } from 'holdfast/internal';
import { type AskOptions, connectWitness } from '../ask.ts';
import { fromBase64url, toBase64url } from '../base64.ts';
import type { SignerKey } from '../note.ts';
import type { KnownWitness } from '../policy.ts';
import type { Witness } from '../witness.ts';
import type { MetadataLog, State } from './log.ts';
import { listGaps, PartReceiver, readParts, writeParts } from './parts.ts';
import { hashJson, type Trie } from './trie.ts';

/** What a sequencer needs in order to send signed requests to its witnesses. */
export interface Link extends Pick<AskOptions, 'clock' | 'fetch' | 'signal'> {
  readonly log: MetadataLog;
  readonly key: SignerKey;
}

/**
 * Sends leaves to witnesses in the background, so a slow or unavailable witness doesn't delay
 * commits.
 */
export class LeafSupplier {
  readonly #link: Link;
  readonly #readState: () => State;
  readonly #busy = new Set<KnownWitness>();

  constructor(link: Link, readState: () => State) {
    this.#link = link;
    this.#readState = readState;
  }

  /**
   * Starts a transfer to each witness that doesn't have one running. If a transfer fails, it's
   * retried after the next commit that the witness doesn't sign.
   */
  supply(witnesses: readonly KnownWitness[]): void {
    for (const witness of witnesses.filter((one) => !this.#busy.has(one))) {
      this.#busy.add(witness);
      void this.#supply(witness)
        .catch(() => {})
        .finally(() => this.#busy.delete(witness));
    }
  }

  /**
   * Starts over if the log advanced during the transfer. The witness keeps the parts that still
   * apply.
   */
  async #supply(witness: KnownWitness): Promise<void> {
    for (let state: State | undefined; state?.head.root !== this.#readState().head.root;) {
      state = this.#readState();
      await this.#send(witness, state);
    }
  }

  async #send(witness: KnownWitness, { head, trie }: State): Promise<void> {
    // Each message fills the first gap that the witness reported. If the witness reports that gap
    // again, it has restarted or is Byzantine, so we stop.
    const filled = new Set<unknown>();
    for (let gaps: unknown[] = []; ;) {
      const parts = writeParts(trie, gaps);
      const response = await post(this.#link, witness, ['put-leaves', { head: head.text, parts }]);
      gaps = Array.isArray(response?.gaps) ? response.gaps : [];
      if (writeParts(trie, gaps.slice(0, 1)).length === 0 || filled.has(gaps[0])) return;
      filled.add(gaps[0]);
    }
  }
}

export async function handlePutLeaves(witness: Witness, request: string): Promise<string> {
  const { replica, fields } = readRequest(witness, 'put-leaves', request);
  const gaps = await replica.receive(replica.log.readHead(fields.head), readParts(fields.parts));
  return JSON.stringify({ gaps });
}

/**
 * Fetches the trie for a certified root. It asks every witness for everything that's missing from
 * `known`, so one honest witness with the leaves is enough, and the others can't slow it down.
 * Throws `unavailable` if no witness can supply them.
 */
export async function fetchLeaves(link: Link, root: string, known: Trie): Promise<Trie> {
  const { controller, signal, unlink } = linkAbort(link.signal);
  const fetchFrom = async (witness: KnownWitness): Promise<Trie> => {
    const receiver = new PartReceiver();
    let trie = receiver.fill(root, [known]);
    for (let gaps = listGaps(trie); gaps.length > 0;) {
      const response = await post({ ...link, signal }, witness, ['get-leaves', { root, gaps }]);
      trie = receiver.fill(root, [known], readParts(response?.parts));
      const [asked] = gaps;
      gaps = listGaps(trie);
      if (gaps[0] === asked)
        throw new HoldfastError('invalid-proof', "Its metadata doesn't match the certified root.");
    }
    return trie;
  };
  const { witnesses } = link.log.policy;
  try {
    return await Promise.any(witnesses.map(fetchFrom));
  } catch (error) {
    const reasons = (error as AggregateError).errors.map(
      (one, i) => `${witnesses[i]!.name}: ${errorMessage(one)}`,
    );
    throw new HoldfastError(
      'unavailable',
      `No witness sent the file metadata (${reasons.map((one) => one.replace(/\.$/, '')).join('; ')}).`,
    );
  } finally {
    controller.abort();
    unlink();
  }
}

export async function handleGetLeaves(witness: Witness, request: string): Promise<string> {
  const { replica, fields } = readRequest(witness, 'get-leaves', request);
  const trie = await replica.find(fields.root);
  return JSON.stringify({ parts: writeParts(trie, fields.gaps) });
}

/** Sends a signed request to a witness. The first line is the signature, and the second is JSON. */
async function post(link: Link, witness: KnownWitness, [path, fields]: readonly [string, object]) {
  const json = JSON.stringify({ origin: link.log.origin, ...fields });
  const signature = sign(null, signedBytes(witness.key.text, path, json), link.key.secret);
  return parseObject(
    await connectWitness(witness, link)(path, `${toBase64url(signature)}\n${json}`),
  );
}

/** Throws `permission-denied` if the signature is invalid, or any error from `replicaOf`. */
function readRequest(witness: Witness, path: string, request: string) {
  const [encoded = '', json = ''] = request.split('\n', 2);
  const fields = parseObject(json) ?? {};
  const replica = witness.replicaOf(fields.origin);
  const signed = signedBytes(witness.key.text, path, json);
  if (verify(null, signed, replica.log.line.key.key, fromBase64url(encoded) ?? EMPTY))
    return { replica, fields };
  throw new HoldfastError('permission-denied', "The request wasn't signed with the log's key.");
}

function signedBytes(witnessKey: string, path: string, json: string): Bytes {
  return utf8(`holdfast-leaves/v1\n${hashJson([witnessKey, path, json])}`);
}
