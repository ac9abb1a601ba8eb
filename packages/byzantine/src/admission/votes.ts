/**
 * Tracks a witness's votes on locks. Each vote is stored durably before it's signed, and pruned
 * once it no longer matters.
 */
import { createHash } from 'node:crypto';
import { type Clock, HoldfastError, type StoredRecord, type Token } from 'holdfast';
import { LIMITS, readPages } from 'holdfast/backend';
import { LEASE_MS_MAX, type LeaseClaims, SKEW_MS } from 'holdfast/internal';
import { groupTime, type Policy } from '../policy.ts';
import { put, remove, type SignerStore, unchanged } from '../signer-store.ts';
import { CertificateVerifier, parseCertificate } from './certificates.ts';
import { type LeaseRequest, readRelease, readRequest } from './messages.ts';
import {
  admit,
  canPrune,
  highestToken,
  isSameGrant,
  isSetBack,
  type LockState,
  latestTime,
  REPLACEMENT_WAIT_MS,
  release,
  type Times,
  UNKNOWN_LOCK,
  WINDOW_MS,
} from './rules.ts';

const LOCKS = 'witness/lock/';
const FLOOR = 'witness/floor';
const SIGNS_FROM = 'witness/signs-from';
const LOCKS_MAX = 100_000;
/**
 * How many locks one write can prune. Each lock takes a condition and a change, and one more pair
 * is reserved for raising the floor.
 */
const PRUNED_PER_WRITE = LIMITS.items / 2 - 1;

export interface VoteOptions {
  readonly policy: Policy;
  readonly clock: Clock;
  /** The maximum number of locks that the witness tracks for each holder. @default 100,000 */
  readonly locksMax?: number | undefined;
}

interface Entry extends LockState {
  /** The holder whose quota this lock counts against. */
  readonly addedBy: string;
}

/**
 * Stores the time at which a witness may start voting, and returns the stored time. An earlier
 * stored time is kept. A later one is replaced, because it came from a clock that was ahead.
 */
export async function setFirstVoteTime(store: SignerStore, atMs: number): Promise<number> {
  await store.change(async () => {
    const stored = await store.get(SIGNS_FROM);
    if (stored && Number(stored.value) <= atMs) return undefined;
    return { expect: [unchanged(SIGNS_FROM, stored)], changes: [put(SIGNS_FROM, `${atMs}`)] };
  });
  return Number((await store.get(SIGNS_FROM))!.value);
}

export class Votes {
  readonly certificates: CertificateVerifier;
  readonly #store: SignerStore;
  readonly #options: VoteOptions;
  readonly #counts = new Map<string, number>();
  /**
   * When this witness may start signing. It uses `clock.now()`, so the wait isn't affected if the
   * wall clock jumps.
   */
  readonly #signsFromMs: number;
  #steadyOffsetMs = 0;
  /**
   * The highest `latestTime` of any lock. Clock errors use it to suggest one fix that works for
   * every lock.
   */
  #latestMs = 0;
  #pruneAtMs = 0;

  private constructor(store: SignerStore, options: VoteOptions, signsFromMs: number) {
    this.certificates = new CertificateVerifier(options.policy);
    this.#signsFromMs = signsFromMs;
    this.#store = store;
    this.#options = options;
  }

  static async open(store: SignerStore, options: VoteOptions): Promise<Votes> {
    const { clock } = options;
    const [wallMs, nowMs] = [clock.wall(), clock.now()];
    const firstVoteMs = await setFirstVoteTime(store, wallMs + REPLACEMENT_WAIT_MS);
    const votes = new Votes(store, options, nowMs + firstVoteMs - wallMs);
    const floor = Number((await store.get(FLOOR))?.value ?? 0);
    votes.#latestMs = latestTime(UNKNOWN_LOCK, floor);
    let steadyMs = 0;
    for await (const page of readPages((query) => store.read(query), LOCKS)) {
      for (const entry of page.map(entryOf)) {
        votes.#count(entry.addedBy, 1);
        votes.#latestMs = Math.max(votes.#latestMs, latestTime(entry, floor));
        steadyMs = Math.max(steadyMs, entry.vote?.signedAtMs ?? 0);
      }
    }
    // Only the wall clock could tell us how long the witness was down, and it can jump, so steady
    // time resumes from the last vote.
    votes.#steadyOffsetMs = steadyMs - clock.now();
    return votes;
  }

  /**
   * How much longer a replacement witness has to wait before signing, or zero or less once it can
   * sign. It waits because it doesn't know which leases its predecessor signed.
   */
  get waitMs(): number {
    return Math.ceil(this.#signsFromMs - this.#options.clock.now());
  }

  /**
   * Records a vote and returns the claims that can now be signed. Throws `unavailable`, `no-space`,
   * or any error from `readRequest` or `admit`.
   */
  async vote(text: string): Promise<LeaseClaims> {
    const request = readRequest(text, this.#options.policy);
    const { waitMs } = this;
    if (waitMs > 0)
      throw new HoldfastError(
        'unavailable',
        `This witness is new and will start signing in ${waitMs} ms.`,
      );
    await this.#change(request.claims, async (state, floor) => {
      const certifiedUntilMs = isSameGrant(state.vote, request.claims)
        ? 0
        : await this.#checkCertificate(request);
      const times = this.#readTimes();
      if (isSetBack(latestTime(state, floor), times.nowMs)) throw this.#setBackError(times);
      return admit(state, request.claims, {
        ...times,
        floor,
        isCertified: times.nowMs < certifiedUntilMs,
      });
    });
    return request.claims;
  }

  async release(text: string): Promise<void> {
    const { policy, clock } = this.#options;
    const claims = readRelease(text, policy);
    await this.#change(claims, async (state) => release(state, claims, groupTime(policy, clock)));
  }

  #readTimes(): Times {
    const { policy, clock } = this.#options;
    return { nowMs: groupTime(policy, clock), steadyMs: clock.now() + this.#steadyOffsetMs };
  }

  /**
   * Builds the error for a clock that was set back. It suggests either a wait or an `ahead` line,
   * each long enough for every signed lease to expire. The line is rounded up to whole minutes so
   * that honest witnesses suggest similar values.
   */
  #setBackError({ nowMs }: Times): HoldfastError {
    const behindMs = this.#latestMs - nowMs;
    const waitMs = behindMs + LEASE_MS_MAX + SKEW_MS;
    const aheadMs = this.#options.policy.aheadMs + waitMs;
    return new HoldfastError(
      'unavailable',
      `Its clock was set back by ${Math.ceil(behindMs / 1_000)} s after it signed. If the clock is now correct, wait ${Math.ceil(waitMs / 1_000)} s, or restart witnesses, holders, and guards with the line "ahead ${Math.ceil(aheadMs / 60_000) * 60}" in the policy.`,
    );
  }

  /** Returns when the request's certificate expires, or 0 unless it's a live certificate for the same grant. */
  async #checkCertificate({ claims, certificate }: LeaseRequest): Promise<number> {
    if (!certificate) return 0;
    try {
      const shown = parseCertificate(certificate);
      const isLive = this.#readTimes().nowMs < shown.expiresAtMs;
      if (!isLive || shown.lock !== claims.lock || !isSameGrant(shown, claims)) return 0;
      return (await this.certificates.verify(certificate)).expiresAtMs;
    } catch {
      return 0;
    }
  }

  async #change(
    { lock, holder }: LeaseClaims,
    decide: (state: LockState, floor: Token) => Promise<LockState>,
  ): Promise<void> {
    const { clock, locksMax = LOCKS_MAX } = this.#options;
    if (clock.now() >= this.#pruneAtMs) void this.#pruneAll();
    const key = LOCKS + createHash('sha256').update(lock).digest('base64url');
    const applied = await this.#store.change(async () => {
      const { items } = await this.#store.read({ exactly: [key, FLOOR] });
      const [stored, floor] = [key, FLOOR].map((one) => items.find((record) => record.key === one));
      const before: Entry = stored ? entryOf(stored) : { ...UNKNOWN_LOCK, addedBy: holder };
      const decided = await decide(before, Number(floor?.value ?? 0));
      this.#latestMs = Math.max(this.#latestMs, latestTime(decided, 0));
      const after = JSON.stringify(decided);
      if (after === JSON.stringify(before)) return undefined;
      if (stored)
        return { expect: [unchanged(key, stored)], changes: [put(key, after)], isNew: false };
      if ((this.#counts.get(holder) ?? 0) >= locksMax) {
        throw new HoldfastError(
          'no-space',
          `This witness already tracks ${locksMax} recent locks for this holder. Wait for some to expire.`,
        );
      }
      // Require an unchanged floor. Another request could sign this token and have it pruned before
      // we write, and the higher floor would be the only trace of that.
      return {
        expect: [unchanged(key, undefined), unchanged(FLOOR, floor)],
        changes: [put(key, after)],
        isNew: true,
      };
    });
    if (applied?.isNew) this.#count(holder, 1);
  }

  async #pruneAll(): Promise<void> {
    const { clock } = this.#options;
    this.#pruneAtMs = Infinity;
    try {
      for await (const page of readPages(
        (query) => this.#store.read(query),
        LOCKS,
        PRUNED_PER_WRITE,
      )) {
        if (page.some((record) => canPrune(entryOf(record), this.#readTimes())))
          await this.#prune(page.map(({ key }) => key));
      }
    } catch {
      // If the store is failing, lease requests will report it. The next round of pruning retries.
    }
    this.#pruneAtMs = clock.now() + WINDOW_MS;
  }

  async #prune(keys: readonly string[]): Promise<void> {
    const applied = await this.#store.change(async () => {
      const { items } = await this.#store.read({ exactly: [FLOOR, ...keys] });
      const floor = items.find(({ key }) => key === FLOOR);
      const over = items.filter(
        (record) => record !== floor && canPrune(entryOf(record), this.#readTimes()),
      );
      const highest = Math.max(...over.map(entryOf).map(highestToken));
      // Only write the floor if it increases, because each write makes concurrent requests for new
      // locks retry.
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
