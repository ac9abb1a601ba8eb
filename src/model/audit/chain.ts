/**
 * Verifies the hash chain of an audit log and reports the first fault.
 *
 *   each entry   has a correct hash, the next number, and the hash of the previous entry
 *   the start    is entry 1, or a later entry records that the entries before were pruned
 *   the era      rises only with an `ERA_ACT` entry; within an era the revision never falls
 *   the end      is at the expected anchor, if one is given; otherwise a removed tail cannot be noticed
 */
import { toHex } from '../../base/bytes.ts';
import { type AuditEntry, canonical, ERA_ACT, NO_HASH, PRUNE_ACT, type Sha256 } from './entry.ts';

/** An entry's number and hash. Store it out of the reach of users who can change the log. */
export interface Anchor {
  readonly seq: number;
  readonly hash: string;
}

export interface AuditFault {
  /** The number of the first bad or missing entry. */
  readonly seq: number;
  readonly why: string;
}

/** The start of another era. After a restore, the original log may have continued elsewhere. */
export interface Fork {
  readonly seq: number;
  readonly fromEra: number;
  readonly toEra: number;
}

export interface Verdict {
  readonly fault: AuditFault | undefined;
  readonly entries: number;
  /** Number of the first entry in the log; 0 if it is empty. */
  readonly first: number;
  readonly head: Anchor;
  readonly forks: readonly Fork[];
}

/** The content of a prune entry: the first entry that was kept, and the hash of the one before it. */
export function pruned(before: number, hash: string): { subject: string; reason: string } {
  return { subject: `before ${before}`, reason: `sha-256 ${hash}` };
}

function prunedBy({ act, outcome, subject, reason }: AuditEntry): Anchor | undefined {
  if (act !== PRUNE_ACT || outcome !== 'done') return undefined;
  const before = /^before (\d{1,15})$/.exec(subject)?.[1];
  const hash = /^sha-256 ([0-9a-f]{64})$/.exec(reason)?.[1];
  return before && hash ? { seq: Number(before) - 1, hash } : undefined;
}

const ANCHOR_MISMATCH =
  'it is not the one expected: the log was rewritten, or is that of a store restored earlier';

export class ChainCheck {
  readonly #sha256: Sha256;
  readonly #expected: readonly Anchor[];
  readonly #matchedAnchors = new Set<Anchor>();
  readonly #forks: Fork[] = [];
  #fault: AuditFault | undefined;
  #first: AuditEntry | undefined;
  #last: AuditEntry | undefined;
  /** Whether some entry records that everything before the first entry was pruned. */
  #isPruneRecorded = false;

  /** `expected`: entries that the log must contain with these hashes. */
  constructor(sha256: Sha256, expected: readonly Anchor[] = []) {
    this.#sha256 = sha256;
    this.#expected = expected;
  }

  /** The first fault. After it, no more entries are checked. */
  get fault(): AuditFault | undefined {
    return this.#fault;
  }

  add(entry: AuditEntry): void {
    if (this.#fault) return;
    const why = this.#findFault(entry);
    if (why !== undefined) {
      this.fail(why, entry.seq);
      return;
    }
    this.#first ??= entry;
    this.#last = entry;
    const removed = prunedBy(entry);
    const { seq, previous } = this.#first;
    if (removed && removed.seq === seq - 1 && removed.hash === previous) {
      this.#isPruneRecorded = true;
    }
  }

  /** Records a fault that was found while reading the log. */
  fail(why: string, seq: number = (this.#last?.seq ?? 0) + 1): void {
    this.#fault ??= { seq, why };
  }

  end(): Verdict {
    this.#verifyStart();
    for (const anchor of this.#expected) if (!this.#fault) this.#verifyAnchor(anchor);
    const { seq = 0, hash = NO_HASH } = this.#last ?? {};
    return {
      fault: this.#fault,
      entries: this.#last ? seq - this.#first!.seq + 1 : 0,
      first: this.#first?.seq ?? 0,
      head: { seq, hash },
      forks: this.#forks,
    };
  }

  #findFault(entry: AuditEntry): string | undefined {
    const place = this.#checkPlace(entry);
    if (place !== undefined) return place;
    if (toHex(this.#sha256(canonical(entry))) !== entry.hash) {
      return 'its hash is not that of what it says: it was altered';
    }
    return this.#checkEra(entry) ?? this.#checkAnchor(entry);
  }

  #checkPlace({ seq, previous }: AuditEntry): string | undefined {
    const last = this.#last;
    if (!last) {
      if (seq < 1) return 'entries are counted from 1';
      return seq === 1 && previous !== NO_HASH ? 'the first entry follows none' : undefined;
    }
    if (seq <= last.seq) return `it comes after entry ${last.seq}: it is repeated or out of order`;
    if (seq > last.seq + 1) return `entry ${last.seq + 1} is missing before it`;
    return previous === last.hash
      ? undefined
      : `it does not follow entry ${last.seq} as it is here`;
  }

  #checkEra({ seq, era, act, revision }: AuditEntry): string | undefined {
    const last = this.#last;
    if (!last) return undefined;
    if (era < last.era) return `its era ${era} is before era ${last.era}`;
    if (era > last.era) {
      if (act !== ERA_ACT) return `era ${era} begins without an entry that says so`;
      this.#forks.push({ seq, fromEra: last.era, toEra: era });
    } else if (revision < last.revision) {
      return `revision ${revision} is before ${last.revision} in one era: the store was set back`;
    }
    return undefined;
  }

  #checkAnchor({ seq, hash }: AuditEntry): string | undefined {
    for (const anchor of this.#expected) {
      if (anchor.seq !== seq) continue;
      if (anchor.hash !== hash) return ANCHOR_MISMATCH;
      this.#matchedAnchors.add(anchor);
    }
    return undefined;
  }

  #verifyStart(): void {
    const first = this.#first;
    if (this.#fault || !first || first.seq === 1 || this.#isPruneRecorded) return;
    this.#fault = { seq: first.seq - 1, why: 'it is missing, and nothing says that it was pruned' };
  }

  #verifyAnchor(anchor: Anchor): void {
    if (this.#matchedAnchors.has(anchor)) return;
    const first = this.#first?.seq ?? 1;
    const { seq, hash } = anchor;
    if (seq === first - 1) {
      if (hash !== (this.#first?.previous ?? NO_HASH)) this.#fault = { seq, why: ANCHOR_MISMATCH };
    } else if (seq < first) {
      this.#fault = { seq, why: 'it was pruned; whether it was the one expected cannot be told' };
    } else {
      const last = this.#last?.seq ?? 0;
      this.#fault = { seq: last + 1, why: `the log ends at ${last}, before the ${seq} expected` };
    }
  }
}
