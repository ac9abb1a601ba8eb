/** Turns the events of a run into what a diagram shows: periods of each member, messages, and writes to the resource. */
import type { Overlap } from '../../../lab/src/checks/exclusion.ts';
import type { Message } from '../../../lab/src/machine.ts';
import type { Outcome } from '../../../lab/src/simulate.ts';
import type { Fault } from '../../../lab/src/world/scenario.ts';

export interface Period {
  readonly fromMs: number;
  readonly toMs: number;
}

interface MemberPeriod extends Period {
  readonly member: number;
  /** `holds` means that the member believes that it holds the lock. */
  readonly state: 'waits' | 'holds' | 'paused' | 'crashed';
  readonly token?: number | undefined;
}

interface Write {
  readonly atMs: number;
  readonly member: number;
  /** `stale` means that the resource accepted it after a write of a later holder. */
  readonly result: 'accepted' | 'refused' | 'stale';
}

interface Sent {
  readonly atMs: number;
  readonly from: number;
  readonly to: number;
  readonly type: string;
  readonly links: Message['links'];
  /** `Infinity` if it is lost. */
  readonly arrivesAtMs: number;
}

export interface Picture {
  readonly endMs: number;
  readonly periods: readonly MemberPeriod[];
  readonly overlaps: readonly Overlap[];
  readonly writes: readonly Write[];
  readonly messages: readonly Sent[];
  readonly faults: readonly Fault[];
}

export function drawTrace({ trace, endMs, exclusion }: Outcome): Picture {
  const { overlaps, staleEffects } = exclusion;
  const periods: MemberPeriod[] = [];
  const writes: Write[] = [];
  const messages: Sent[] = [];
  const faults: Fault[] = [];
  const open = new Map<string, MemberPeriod>();

  const begin = (period: Omit<MemberPeriod, 'toMs'>): void => {
    open.set(`${period.state} ${period.member}`, { ...period, toMs: endMs });
  };
  const end = (state: MemberPeriod['state'], member: number, toMs: number): void => {
    const period = open.get(`${state} ${member}`);
    if (!period) return;
    open.delete(`${state} ${member}`);
    periods.push({ ...period, toMs: Math.min(period.toMs, toMs) });
  };
  const addFault = (fault: Fault): void => {
    faults.push(fault);
    if (fault.type === 'partition') return;
    const { member, atMs: fromMs } = fault;
    const isDown = open.has(`crashed ${member}`);
    if (fault.type === 'restart') end('crashed', member, fromMs);
    else if (fault.type === 'pause' && !isDown) {
      end('paused', member, fromMs);
      const toMs = Math.min(endMs, fromMs + fault.forMs);
      open.set(`paused ${member}`, { member, state: 'paused', fromMs, toMs });
    } else if (fault.type === 'crash' && !isDown) {
      for (const state of ['waits', 'paused'] as const) end(state, member, fromMs);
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
        end('waits', event.member, atMs);
        begin({ member: event.member, state: 'holds', fromMs: atMs, token: event.token });
        break;
      case 'exit':
        end('holds', event.member, atMs);
        break;
      case 'effect': {
        const { member, entry, isAccepted } = event;
        const isStale = staleEffects.some((stale) => stale.atMs === atMs && stale.entry === entry);
        const result = isStale ? 'stale' : isAccepted ? 'accepted' : 'refused';
        writes.push({ atMs, member, result });
        break;
      }
      case 'send': {
        const { from, to, arrivesAtMs, message } = event;
        messages.push({ atMs, from, to, arrivesAtMs, type: message.type, links: message.links });
        break;
      }
      case 'fault':
        addFault(event.fault);
    }
  }
  periods.push(...open.values());
  periods.sort((a, b) => a.fromMs - b.fromMs);
  return { endMs, periods, overlaps, writes, messages, faults };
}
