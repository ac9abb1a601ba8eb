/** Turns a run's events into diagram data: each member's states over time, messages, and writes. */
import type { Overlap } from '../../../simulator/src/checks/exclusion.ts';
import type { Link, Message } from '../../../simulator/src/machine.ts';
import type { AppliedPurge } from '../../../simulator/src/scenarios/cdn.ts';
import type { Outcome } from '../../../simulator/src/simulate.ts';
import type { Queueing } from '../../../simulator/src/world/network.ts';
import type { Fault, Setup } from '../../../simulator/src/world/setup.ts';
import type { Status } from './statuses.ts';

/** The most members that any scenario shows. */
export const MEMBERS_MAX = 32;

export interface Period {
  readonly fromMs: number;
  readonly toMs: number;
}

export interface MemberPeriod extends Period {
  readonly member: number;
  /** `holds` means that the member believes that it holds the lock. */
  readonly state: 'waits' | 'holds' | 'paused' | 'crashed';
  readonly token?: number | undefined;
  /** Why the member stopped holding the lock. */
  readonly why?: 'released' | 'expired' | 'crashed';
}

export interface Write {
  readonly atMs: number;
  readonly sentAtMs: number;
  readonly member: number;
  readonly entry: number;
  readonly token: number | undefined;
  /** The highest token that the resource has seen, including this one. */
  readonly mark: number | undefined;
  /** `stale` means that the resource accepted this write after a newer holder's write. */
  readonly result: 'accepted' | 'rejected' | 'stale';
}

interface Sent {
  readonly atMs: number;
  readonly from: number;
  readonly to: number;
  readonly type: string;
  readonly links: Message['links'];
  readonly queueing: Queueing | undefined;
  /**
   * When the message leaves the sender's queue. If the medium has no queues, this equals `atMs`.
   */
  readonly departsAtMs: number;
  /** When the message arrives, or `Infinity` if it's lost. */
  readonly arrivesAtMs: number;
}

export interface Picture {
  readonly endMs: number;
  readonly members: number;
  readonly hasResource: boolean;
  readonly isGuarded: boolean;
  readonly periods: readonly MemberPeriod[];
  readonly overlaps: readonly Overlap[];
  readonly writes: readonly Write[];
  /** The messages between the members that are shown. */
  readonly messages: readonly Sent[];
  readonly messageCount: number;
  readonly faults: readonly Fault[];
  /** The cache purges, if the scenario has caches. */
  readonly purges: readonly AppliedPurge[];
  /** The status changes of each member that's shown, in chronological order. */
  readonly statuses: readonly (readonly Status[])[];
}

export function drawTrace(
  { trace, endMs, exclusion, traffic }: Outcome,
  { members, resource }: Setup,
  membersMax: number = MEMBERS_MAX,
): Omit<Picture, 'statuses' | 'purges'> {
  const { overlaps, staleEffects } = exclusion;
  const periods: MemberPeriod[] = [];
  const writes: Write[] = [];
  const messages: Sent[] = [];
  const faults: Fault[] = [];
  const open = new Map<string, MemberPeriod>();

  const begin = (period: Omit<MemberPeriod, 'toMs'>): void => {
    open.set(`${period.state} ${period.member}`, { ...period, toMs: endMs });
  };
  const end = (
    state: MemberPeriod['state'],
    member: number,
    ending: Pick<MemberPeriod, 'toMs' | 'why'>,
  ): void => {
    const period = open.get(`${state} ${member}`);
    if (!period) return;
    open.delete(`${state} ${member}`);
    periods.push({ ...period, ...ending, toMs: Math.min(period.toMs, ending.toMs) });
  };
  const addFault = (fault: Fault): void => {
    faults.push(fault);
    if (fault.type === 'partition') return;
    const { member, atMs: fromMs } = fault;
    const isDown = open.has(`crashed ${member}`);
    if (fault.type === 'restart') end('crashed', member, { toMs: fromMs });
    else if (fault.type === 'pause' && !isDown) {
      end('paused', member, { toMs: fromMs });
      const toMs = Math.min(endMs, fromMs + fault.forMs);
      open.set(`paused ${member}`, { member, state: 'paused', fromMs, toMs });
    } else if (fault.type === 'crash' && !isDown) {
      for (const state of ['waits', 'paused'] as const) end(state, member, { toMs: fromMs });
      begin({ member, state: 'crashed', fromMs });
    }
  };

  for (const event of trace) {
    const { atMs } = event;
    switch (event.type) {
      case 'request':
        begin({ member: event.member, state: 'waits', fromMs: atMs });
        break;
      case 'enter':
        end('waits', event.member, { toMs: atMs });
        begin({ member: event.member, state: 'holds', fromMs: atMs, token: event.token });
        break;
      case 'exit':
        end('holds', event.member, { toMs: atMs, why: event.why });
        break;
      case 'effect': {
        const { member, entry, token, mark, sentAtMs, isAccepted } = event;
        const isStale = staleEffects.some((stale) => stale.atMs === atMs && stale.entry === entry);
        const result = isStale ? 'stale' : isAccepted ? 'accepted' : 'rejected';
        writes.push({ atMs, sentAtMs, member, entry, token, mark, result });
        break;
      }
      case 'send': {
        const { from, to, arrivesAtMs, message, queueing } = event;
        if (Math.max(from, to) >= membersMax) break;
        const { type, links } = message;
        const departsAtMs = atMs + (queueing?.waitMs ?? 0);
        messages.push({ atMs, from, to, type, links, queueing, departsAtMs, arrivesAtMs });
        break;
      }
      case 'fault':
        addFault(event.fault);
    }
  }
  periods.push(...open.values());
  periods.sort((a, b) => a.fromMs - b.fromMs);
  const isGuarded = resource?.checksTokens ?? false;
  const messageCount = traffic.messages;
  return {
    endMs,
    members,
    hasResource: resource !== undefined,
    isGuarded,
    periods,
    overlaps,
    writes,
    messages,
    messageCount,
    faults,
  };
}

/**
 * Lists the links that were created in an ad hoc network. Each one leads from the token's holder to
 * the neighbor that accepted the link.
 */
export function listNewLinks({ messages }: Picture): { atMs: number; link: Link }[] {
  return messages
    .filter(({ type }) => type === 'ACCEPT')
    .map(({ atMs, from, to }) => ({ atMs, link: [to, from] }));
}
