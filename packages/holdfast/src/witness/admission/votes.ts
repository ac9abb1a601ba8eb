/** The votes of a witness on locks. Each is durable before it is signed, and is forgotten when it no longer matters. */
import { createHash } from 'node:crypto';
import type { Clock } from '../../base/clock.ts';
import { LIMITS, type StoredRecord } from '../../engine/contract.ts';
import { readPages } from '../../engine/pages.ts';
import type { LeaseClaims } from '../../model/certification.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Token } from '../../model/token.ts';
import type { Policy } from '../policy.ts';
import { put, remove, type SignerStore, unchanged } from '../signer-store.ts';
import { CertificateVerifier } from './certificates.ts';
import { type LeaseRequest, readRelease, readRequest } from './messages.ts';
import {
  admit,
  canForget,
  highestToken,
  isSameGrant,
  type LockState,
  REPLACEMENT_WAIT_MS,
  release,
  UNKNOWN_LOCK,
  WINDOW_MS,
} from './rules.ts';

const LOCKS = 'witness/lock/';
const FLOOR = 'witness/floor';
const SIGNS_FROM = 'witness/signs-from';
const LOCKS_MAX = 100_000;
/** Each needs a condition and a change, and so does the floor. */
const FORGOTTEN_PER_WRITE = LIMITS.items / 2 - 1;

export interface VoteOptions {
  readonly policy: Policy;
  readonly clock: Clock;
  /** How many locks it remembers for one holder. @default 100,000 */
  readonly locksMax?: number | undefined;
}

interface Entry extends LockState {
  /** The holder against whose quota it counts. */
  readonly addedBy: string;
}

/** Stores when a witness begins to vote, unless that is set. Returns that time. */
export async function setFirstVoteTime(store: SignerStore, atMs: number): Promise<number> {
  const plan = {
    expect: [unchanged(SIGNS_FROM, undefined)],
    changes: [put(SIGNS_FROM, `${atMs}`)],
  };
  await store.change(async () => ((await store.get(SIGNS_FROM)) ? undefined : plan));
  return Number((await store.get(SIGNS_FROM))!.value);
}

export class Votes {
  readonly certificates: CertificateVerifier;
  /** A witness that joins a group cannot know what its predecessor has signed. */
  readonly signsFromMs: number;
  readonly #store: SignerStore;
  readonly #options: VoteOptions;
  readonly #counts = new Map<string, number>();
  #forgetAtMs = 0;

  private constructor(store: SignerStore, options: VoteOptions, signsFromMs: number) {
    this.certificates = new CertificateVerifier(options.policy);
    this.signsFromMs = signsFromMs;
    this.#store = store;
    this.#options = options;
  }

  static async open(store: SignerStore, options: VoteOptions): Promise<Votes> {
    const votes = new Votes(
      store,
      options,
      await setFirstVoteTime(store, options.clock.wall() + REPLACEMENT_WAIT_MS),
    );
    for await (const page of readPages((query) => store.read(query), LOCKS)) {
      for (const record of page) votes.#count(entryOf(record).addedBy, 1);
    }
    return votes;
  }

  /** Returns the claims that may now be signed. Errors: those of `readRequest` and `admit`, `unavailable`, `no-space`. */
  async vote(text: string): Promise<LeaseClaims> {
    const { policy, clock } = this.#options;
    const request = readRequest(text, policy);
    const waitMs = Math.ceil(this.signsFromMs - clock.wall());
    if (waitMs > 0)
      throw new HoldfastError(
        'unavailable',
        `this witness is new, and begins to sign in ${waitMs} ms`,
      );
    await this.#change(request.claims, async (state, floor) => {
      const certifiedUntilMs = isSameGrant(state.vote, request.claims)
        ? 0
        : await this.#checkCertificate(request);
      const nowMs = clock.wall();
      return admit(state, request.claims, { nowMs, floor, isCertified: nowMs < certifiedUntilMs });
    });
    return request.claims;
  }

  async release(text: string): Promise<void> {
    const { policy, clock } = this.#options;
    const claims = readRelease(text, policy);
    await this.#change(claims, async (state) => release(state, claims, clock.wall()));
  }

  /** Returns its expiry, or 0 if the request shows no valid certificate of its own grant. */
  async #checkCertificate({ claims, certificate }: LeaseRequest): Promise<number> {
    const shown = certificate
      ? await this.certificates.verify(certificate).catch(() => undefined)
      : undefined;
    return shown?.lock === claims.lock && isSameGrant(shown, claims) ? shown.expiresAtMs : 0;
  }

  async #change(
    { lock, holder }: LeaseClaims,
    decide: (state: LockState, floor: Token) => Promise<LockState>,
  ): Promise<void> {
    const { clock, locksMax = LOCKS_MAX } = this.#options;
    if (clock.now() >= this.#forgetAtMs) void this.#forgetAll();
    const key = LOCKS + createHash('sha256').update(lock).digest('base64url');
    const applied = await this.#store.change(async () => {
      const { items } = await this.#store.read({ exactly: [key, FLOOR] });
      const [stored, floor] = [key, FLOOR].map((one) => items.find((record) => record.key === one));
      const before: Entry = stored ? entryOf(stored) : { ...UNKNOWN_LOCK, addedBy: holder };
      const after = JSON.stringify(await decide(before, Number(floor?.value ?? 0)));
      if (after === JSON.stringify(before)) return undefined;
      if (stored)
        return { expect: [unchanged(key, stored)], changes: [put(key, after)], isNew: false };
      if ((this.#counts.get(holder) ?? 0) >= locksMax) {
        throw new HoldfastError(
          'no-space',
          `this holder has ${locksMax} recent locks here: wait until some have expired`,
        );
      }
      // The same token may be signed and forgotten before this write, which raises the floor.
      return {
        expect: [unchanged(key, undefined), unchanged(FLOOR, floor)],
        changes: [put(key, after)],
        isNew: true,
      };
    });
    if (applied?.isNew) this.#count(holder, 1);
  }

  async #forgetAll(): Promise<void> {
    const { clock } = this.#options;
    this.#forgetAtMs = Infinity;
    try {
      for await (const page of readPages(
        (query) => this.#store.read(query),
        LOCKS,
        FORGOTTEN_PER_WRITE,
      )) {
        if (page.some((record) => canForget(entryOf(record), clock.wall())))
          await this.#forget(page.map(({ key }) => key));
      }
    } catch {
      // Requests report a store that fails, and the next round tries again.
    }
    this.#forgetAtMs = clock.now() + WINDOW_MS;
  }

  async #forget(keys: readonly string[]): Promise<void> {
    const applied = await this.#store.change(async () => {
      const { items } = await this.#store.read({ exactly: [FLOOR, ...keys] });
      const floor = items.find(({ key }) => key === FLOOR);
      const over = items.filter(
        (record) => record !== floor && canForget(entryOf(record), this.#options.clock.wall()),
      );
      const highest = Math.max(...over.map(entryOf).map(highestToken));
      // Each write of the floor makes the requests for new locks begin again.
      const raising = highest > Number(floor?.value ?? 0) ? [put(FLOOR, `${highest}`)] : [];
      return {
        over,
        expect: [unchanged(FLOOR, floor), ...over.map((record) => unchanged(record.key, record))],
        changes: [...raising, ...over.map(({ key }) => remove(key))],
      };
    });
    for (const record of applied!.over) this.#count(entryOf(record).addedBy, -1);
  }

  #count(holder: string, change: number): void {
    this.#counts.set(holder, (this.#counts.get(holder) ?? 0) + change);
  }
}

function entryOf({ value }: StoredRecord): Entry {
  return JSON.parse(value);
}
