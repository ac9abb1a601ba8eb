/**
 * The Bully election. H. Garcia-Molina, "Elections in a Distributed Computing System", IEEE
 * Transactions on Computers C-31(1), 1982.
 *
 * The highest-numbered live member is the leader. A member that stops hearing from the leader sends
 * ELECTION to every higher member, and takes over if none of them responds. This is only correct if
 * every response arrives within `responseTimeoutMs`. During a partition, each side elects its own
 * leader, so never rely on this election alone to protect a resource.
 */
import {
  type Algorithm,
  clearTimer,
  EXIT,
  enter,
  type Member,
  NOTHING,
  type Output,
  otherMembers,
  send,
  setTimer,
} from '../machine.ts';

export interface BullyMessage {
  readonly type: 'ELECTION' | 'ANSWER' | 'COORDINATOR';
}

export interface BullyOptions {
  /** How long to wait for a higher member to respond. Must be longer than a round trip. */
  readonly responseTimeoutMs: number;
  /** The leader's heartbeat interval. A missed heartbeat triggers an election. Off by default. */
  readonly announceEveryMs?: number;
}

export interface BullyState {
  readonly self: Member;
  isElecting: boolean;
  isLeading: boolean;
}

type Outputs = readonly Output<BullyMessage, never>[];

export function bully(options: BullyOptions): Algorithm<BullyState, BullyMessage, never> {
  const { responseTimeoutMs, announceEveryMs } = options;

  function elect(state: BullyState, now: number): Outputs {
    if (state.isElecting) return NOTHING;
    state.isElecting = true;
    const higher = otherMembers(state.self).filter((other) => other > state.self.id);
    if (higher.length === 0) return lead(state, now);
    return [send(higher, { type: 'ELECTION' }), setTimer('no response', now + responseTimeoutMs)];
  }

  function lead(state: BullyState, now: number): Outputs {
    const wasLeading = state.isLeading;
    state.isLeading = true;
    state.isElecting = false;
    return [...announce(state, now), ...(wasLeading ? NOTHING : [enter()])];
  }

  function announce({ self }: BullyState, now: number): Outputs {
    const lower = otherMembers(self).filter((other) => other < self.id);
    const announcement = send(lower, { type: 'COORDINATOR' as const });
    return announceEveryMs === undefined
      ? [announcement]
      : [announcement, setTimer('announce', now + announceEveryMs)];
  }

  /** Accepts a higher member as the leader. */
  function follow(state: BullyState, now: number): Outputs {
    const outputs: Output<BullyMessage, never>[] = ['no response', 'no leader'].map(clearTimer);
    if (state.isLeading) outputs.push(EXIT, clearTimer('announce'));
    state.isLeading = false;
    state.isElecting = false;
    if (announceEveryMs !== undefined) {
      outputs.push(setTimer('no leader', now + announceEveryMs + responseTimeoutMs));
    }
    return outputs;
  }

  return {
    start: (self) => ({ self, isElecting: false, isLeading: false }),

    step(state, input, now) {
      switch (input.type) {
        case 'start':
          // The current leader only announces itself to lower members, so a restarted member can't
          // count on hearing from it.
          return state.self.incarnation > 0 ? elect(state, now) : NOTHING;
        case 'request':
          return elect(state, now);
        case 'message':
          switch (input.message.type) {
            case 'ELECTION':
              return [send(input.from, { type: 'ANSWER' }), ...elect(state, now)];
            case 'ANSWER':
              if (!state.isElecting) return NOTHING;
              // The higher member is now running its own election, so give it time to announce the
              // result.
              return [
                clearTimer('no response'),
                setTimer('no leader', now + 2 * responseTimeoutMs),
              ];
            case 'COORDINATOR':
              return follow(state, now);
          }
          break;
        case 'timer':
          if (input.name === 'no response') return lead(state, now);
          if (input.name === 'announce') return announce(state, now);
          state.isElecting = false;
          return elect(state, now);
        default:
          return NOTHING;
      }
    },
  };
}
