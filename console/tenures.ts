/**
 * The tenures of a line: its holders over time. They are built from the changes of its keys.
 *
 * etcd's history has no times. Our own clients write down, by their clocks, when they joined the line and
 * when they became the holder. Changes that arrive while the console watches get the time of the
 * browser. Without either, a tenure ends at the latest when the next one begins, and is marked as
 * estimated.
 */
import { text } from '../src/base/bytes.ts';
import {
  type Claim,
  Claims,
  claimantName,
  type Kind,
  parseClaimKey,
} from '../src/engine/etcd/find-lines.ts';
import type { Event } from '../src/kv/model/watch/watch.ts';

export interface Tenure {
  readonly key: string;
  readonly revision: number;
  readonly holder: string;
  /** When it joined the line. */
  readonly sinceMs: number | undefined;
  /** When it became the holder. */
  readonly heldSinceMs: number | undefined;
  /** No other claim can hold at the same time. */
  readonly exclusive: boolean;
  readonly ended: boolean;
  readonly endedMs: number | undefined;
  readonly endRevision: number | undefined;
}

const TENURES_MAX = 500;

export class Tenures {
  readonly #prefix: string;
  readonly #claims = new Claims();
  #tenures: Tenure[] = [];

  /** `prefix` is that of the line. Claims of other lines may begin with it, too, and are ignored. */
  constructor(prefix: string) {
    this.#prefix = prefix;
  }

  /** Oldest first. */
  get all(): readonly Tenure[] {
    return this.#tenures;
  }

  /** Takes events in the order of their revisions. `atMs` is undefined for events from before the watch. */
  apply(events: readonly Event[], atMs: number | undefined): void {
    let step: Event[] = [];
    for (const [i, event] of events.entries()) {
      step.push(event);
      if (events[i + 1]?.kv.modRevision === event.kv.modRevision) continue;
      this.#applyRevision(step, atMs);
      step = [];
    }
  }

  /** The events of one revision are applied together: between them the line has no valid holder. */
  #applyRevision(step: readonly Event[], atMs: number | undefined): void {
    const added = new Set<string>();
    for (const { type, kv } of step) {
      const key = text(kv.key);
      if (type === 'put' && parseClaimKey(kv)?.prefix === this.#prefix) {
        this.#claims.put(kv);
        added.add(key);
      } else {
        this.#claims.remove(key);
        this.#end(key, kv.modRevision, atMs);
      }
    }
    const [line] = this.#claims.lines();
    for (const claim of line?.holders ?? []) {
      const since = added.has(claim.key) ? claim.record.sinceMs : undefined;
      this.#hold(claim, line!.kind, atMs ?? since);
    }
  }

  /** Begins the tenure of a claim or updates it. `atMs`: when a new one began. */
  #hold(claim: Claim, kind: Kind, atMs: number | undefined): void {
    const { key, createRevision: revision, record } = claim;
    const at = this.#tenures.findLastIndex((tenure) => isCurrent(tenure, key, revision));
    const known = this.#tenures[at];
    const tenure: Tenure = {
      key,
      revision,
      holder: claimantName(claim),
      sinceMs: record.sinceMs,
      heldSinceMs: record.heldSinceMs ?? (known ? known.heldSinceMs : atMs),
      exclusive: kind === 'lock' || kind === 'election',
      ended: false,
      endedMs: undefined,
      endRevision: undefined,
    };
    if (known) this.#tenures[at] = tenure;
    else this.#tenures = [...this.#tenures.slice(1 - TENURES_MAX), tenure];
  }

  #end(key: string, endRevision: number, endedMs: number | undefined): void {
    const at = this.#tenures.findLastIndex((tenure) => tenure.key === key && !tenure.ended);
    const tenure = this.#tenures[at];
    if (tenure) this.#tenures[at] = { ...tenure, ended: true, endRevision, endedMs };
  }
}

function isCurrent(tenure: Tenure, key: string, revision: number): boolean {
  return tenure.key === key && tenure.revision === revision && !tenure.ended;
}

/** A tenure as a stretch of time. */
export interface Bar {
  readonly tenure: Tenure;
  /** Minus infinity if no earlier time is known. */
  readonly fromMs: number;
  readonly toMs: number;
  /** The tenure may have begun after `fromMs` or ended before `toMs`. */
  readonly estimated: boolean;
}

/** Where the beginning or end of a tenure is unknown, its bar is as long as the tenure can have been. */
export function bars(tenures: readonly Tenure[], nowMs: number): Bar[] {
  const latest = latestEnds(tenures, nowMs);
  let lastMs = Number.NEGATIVE_INFINITY;
  return tenures.map((tenure, i): Bar => {
    const { exclusive, heldSinceMs, endedMs, ended } = tenure;
    const fromMs = heldSinceMs ?? (exclusive ? lastMs : Number.NEGATIVE_INFINITY);
    const toMs = Math.max(fromMs, endedMs ?? latest[i]!);
    if (exclusive) lastMs = endedMs ?? heldSinceMs ?? lastMs;
    return {
      tenure,
      fromMs,
      toMs,
      estimated: heldSinceMs === undefined || (ended && endedMs === undefined),
    };
  });
}

/** The latest possible end of each tenure. An exclusive one ended before the next exclusive one began. */
function latestEnds(tenures: readonly Tenure[], nowMs: number): number[] {
  let nextMs = nowMs;
  const ends = tenures.toReversed().map(({ exclusive, ended, heldSinceMs, endedMs }) => {
    const end = exclusive && ended ? nextMs : nowMs;
    if (exclusive) nextMs = heldSinceMs ?? endedMs ?? nextMs;
    return end;
  });
  return ends.reverse();
}
