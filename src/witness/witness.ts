/**
 * The rules of a witness. It signs a token only if it has signed no higher one for the same lock, and the same token
 * for one holder name only. This does not hold for locks that it has forgotten.
 * It signs a checkpoint only if the log continues the last one that it has signed. It stores each
 * decision durably before it returns the signature.
 */
import { createHash } from 'node:crypto';
import type { Bytes } from '../base/bytes.ts';
import type { Clock } from '../base/clock.ts';
import type { Change, Engine, StoredRecord } from '../engine/contract.ts';
import { readPages } from '../engine/pages.ts';
import type { SealRule } from '../guard/grants/guard-options.ts';
import { verifySeal } from '../guard/seals/seal.ts';
import { HoldfastError } from '../model/errors.ts';
import { ACCEPTED_LIFE_MS_MAX, type SealClaims } from '../model/seal.ts';
import type { Token } from '../model/token.ts';
import { writeCertificate } from './certificate.ts';
import type { Checkpoint } from './checkpoint.ts';
import { type SignerKey, signNote, WITNESS_KEY } from './note.ts';
import { type Plan, put, remove, SignerStore, unchanged } from './signer-store.ts';
import { readShare, signShare } from './threshold/threshold.ts';

/** How many locks are tracked individually. All other locks share `FLOOR`: only tokens above it are signed for them. */
const LOCKS_MAX = 100_000;
const FLOOR = 'witness/floor';
const LOCKS = 'witness/lock/';
/** The remembered locks in the order of their tokens. */
const ORDER = 'witness/order/';

export interface WitnessOptions {
  /** The name in its signatures, such as `witness.example/one`. It cannot change later. */
  readonly name?: string | undefined;
  /** The keys with which the authority seals tokens. Without them, the witness signs only checkpoints. */
  readonly sealKeys?: SealRule['keys'] | undefined;
  readonly clock: Clock;
  /** A share of a threshold key: the content of the file. */
  readonly share?: string | undefined;
  /** @default 100,000 */
  readonly locksMax?: number | undefined;
}

/** What was signed last for a lock. */
interface SignedToken {
  readonly token: Token;
  readonly holder: string;
  readonly authority?: string | undefined;
}

export class Witness {
  readonly #store: SignerStore;
  readonly #options: WitnessOptions;
  readonly #secret: Bytes | undefined;
  /** How many locks it tracks. Only decides when one is forgotten. */
  #locks = 0;

  private constructor(store: SignerStore, options: WitnessOptions, secret: Bytes | undefined) {
    this.#store = store;
    this.#options = options;
    this.#secret = secret;
  }

  /** Errors: those of `SignerStore.open` and `readShare`. */
  static async open(engine: Engine, options: WitnessOptions): Promise<Witness> {
    const store = await SignerStore.open(engine, WITNESS_KEY, options.name);
    const { share } = options;
    const secret = share === undefined ? undefined : await readShare(share, store.key);
    const witness = new Witness(store, options, secret);
    for await (const page of readPages((query) => store.read(query), LOCKS))
      witness.#locks += page.length;
    return witness;
  }

  /** Leaves the engine open. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.#store.close();
  }

  get key(): SignerKey {
    return this.#store.key;
  }

  /**
   * Signs the claims of a token that the authority has sealed. Returns a certificate with this one signature. Errors:
   * `token-unsealed`; `stale` if it has signed a higher token, or this one for another holder.
   */
  async signToken(sealed: string): Promise<string> {
    const { sealKeys, clock } = this.#options;
    if (!sealKeys) throw new HoldfastError('unsupported', 'this witness signs only checkpoints');
    await sealKeys.ready?.(sealed);
    const claims = verifySeal(sealKeys, sealed, { lifeMsMax: ACCEPTED_LIFE_MS_MAX }, clock.wall());
    const id = sha256Hex(JSON.stringify([claims.tenant, claims.resource]));
    const applied = await this.#store.change(() => this.#planToken(id, claims));
    if (applied?.addsLock) this.#locks++;
    return writeCertificate(claims, this.key);
  }

  /** Signs like `signToken`, with the share of a threshold key. */
  async signShare(sealed: string): Promise<string> {
    if (this.#secret) return await signShare(await this.signToken(sealed), this.#secret);
    throw new HoldfastError('unsupported', 'this witness has no share of a threshold key');
  }

  async #planToken(
    id: string,
    claims: SealClaims,
  ): Promise<(Plan & { readonly addsLock: boolean }) | undefined> {
    const key = lockKey(id);
    const { items } = await this.#store.read({ exactly: [key, FLOOR] });
    const [stored, floor] = [key, FLOOR].map((one) => items.find((record) => record.key === one));
    const last = stored && (JSON.parse(stored.value) as SignedToken);
    if (compareWithLast(claims, last, floor) === 'signed before') return undefined;
    const { holder, authority } = claims;
    const next: SignedToken = { token: claims.token, holder, authority };
    const expect = [unchanged(key, stored), unchanged(FLOOR, floor)];
    const changes = [put(key, JSON.stringify(next)), put(orderKey(next.token, id), id)];
    if (last) changes.push(remove(orderKey(last.token, id)));
    const isFull = !last && this.#locks >= (this.#options.locksMax ?? LOCKS_MAX);
    const [lowest] = isFull ? (await this.#store.read({ prefix: ORDER, limit: 1 })).items : [];
    if (lowest) {
      expect.push(unchanged(lowest.key, lowest));
      changes.push(...forgetLock(lowest, floor));
    }
    return { expect, changes, addsLock: !last && !lowest };
  }

  /** The last checkpoint of a log that this witness has signed, with its signature. */
  async checkpoint(originHash: string): Promise<string | undefined> {
    const last = await this.#store.get(logKey(originHash));
    return last?.value;
  }

  /**
   * Signs a checkpoint whose log signature was verified. `ensureFollows` gets the last one, and throws if the new one does
   * not continue it. Returns a signature line.
   */
  async signCheckpoint(
    { origin, note }: Checkpoint,
    logSignature: string,
    ensureFollows: (last: string | undefined) => void,
  ): Promise<string> {
    const key = logKey(sha256Hex(origin));
    const seconds = Math.floor(this.#options.clock.wall() / 1_000);
    const line = signNote(note.text, this.key, seconds);
    await this.#store.change(async () => {
      const last = await this.#store.get(key);
      ensureFollows(last?.value);
      const signed = `${note.text}\n${logSignature}\n${line}\n`;
      return { expect: [unchanged(key, last)], changes: [put(key, signed)] };
    });
    return line;
  }
}

/** Errors: `stale`. */
function compareWithLast(
  { token, holder, authority }: SealClaims,
  last: SignedToken | undefined,
  floor: StoredRecord | undefined,
): 'higher' | 'signed before' {
  const mark = last?.token ?? (floor ? Number(floor.value) : 0);
  if (last && authority !== last.authority) {
    const why = `the lock was signed for the authority ${last.authority}, and tokens of ${authority} cannot be compared: see holdfast adopt`;
    throw new HoldfastError('stale', why, { token, mark });
  }
  // The next seal of the same grant differs only in its expiry.
  if (last && token === mark && holder === last.holder) return 'signed before';
  if (token > mark) return 'higher';
  const why =
    last && token === mark
      ? `token ${token} was signed for ${last.holder}`
      : `token ${token} is not above ${mark}`;
  throw new HoldfastError('stale', `stale: ${why}`, { token, mark });
}

/** Forgets a lock and raises `FLOOR` to its token. From now on, every untracked lock needs a higher token. */
function forgetLock({ key, value }: StoredRecord, floor: StoredRecord | undefined): Change[] {
  const token = Math.max(Number(key.split('/')[2]!), Number(floor?.value ?? 0));
  return [put(FLOOR, `${token}`), remove(key), remove(lockKey(value))];
}

function lockKey(id: string): string {
  return `witness/lock/${id}`;
}

/** Pads the token, so that the keys sort in token order. */
function orderKey(token: Token, id: string): string {
  return `witness/order/${String(token).padStart(16, '0')}/${id}`;
}

function logKey(originHash: string): string {
  return `witness/log/${originHash}`;
}

function sha256Hex(value: string): string {
  return createHash('sha256').update(value).digest('hex');
}
