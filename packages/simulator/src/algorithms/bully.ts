/**
 * H. Garcia-Molina, "Elections in a Distributed Computing System", IEEE Transactions on Computers C-31(1), 1982.
 *
 * The member with the highest number that is alive leads. A member that misses the leader asks all higher ones, and leads if
 * none of them answers in time. This is correct only while every answer arrives within `answerWithinMs`. During a partition
 * each side has a leader, so this election alone must not protect anything.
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
  /** Must exceed a round trip. */
  readonly answerWithinMs: number;
  /** The leader announces itself again so often, and the others elect when it does not. By default never. */
  readonly announceEveryMs?: number;
}

export interface BullyState {
  readonly self: Member;
  isElecting: boolean;
  isLeading: boolean;
}

type Outputs = readonly Output<BullyMessage, never>[];

export function bully(options: BullyOptions): Algorithm<BullyState, BullyMessage, never> {
  const { answerWithinMs, announceEveryMs } = options;

  function elect(state: BullyState, now: number): Outputs {
    if (state.isElecting) return NOTHING;
    state.isElecting = true;
    const higher = otherMembers(state.self).filter((other) => other > state.self.id);
    if (higher.length === 0) return lead(state, now);
    return [send(higher, { type: 'ELECTION' }), setTimer('no answer', now + answerWithinMs)];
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

  /** A higher member leads. */
  function follow(state: BullyState, now: number): Outputs {
    const outputs: Output<BullyMessage, never>[] = ['no answer', 'no leader'].map(clearTimer);
    if (state.isLeading) outputs.push(EXIT, clearTimer('announce'));
    state.isLeading = false;
    state.isElecting = false;
    if (announceEveryMs !== undefined) {
      outputs.push(setTimer('no leader', now + announceEveryMs + answerWithinMs));
    }
    return outputs;
  }

  return {
    start: (self) => ({ self, isElecting: false, isLeading: false }),

    step(state, input, now) {
      switch (input.type) {
        case 'start':
          // The present leader does not announce itself to higher members.
          return state.self.incarnation > 0 ? elect(state, now) : NOTHING;
        case 'request':
          return elect(state, now);
        case 'message':
          switch (input.message.type) {
            case 'ELECTION':
              return [send(input.from, { type: 'ANSWER' }), ...elect(state, now)];
            case 'ANSWER':
              if (!state.isElecting) return NOTHING;
              // The higher member elects, too. It needs at most this long to announce the result.
              return [clearTimer('no answer'), setTimer('no leader', now + 2 * answerWithinMs)];
            case 'COORDINATOR':
              return follow(state, now);
          }
          break;
        case 'timer':
          if (input.name === 'no answer') return lead(state, now);
          if (input.name === 'announce') return announce(state, now);
          state.isElecting = false;
          return elect(state, now);
        default:
          return NOTHING;
      }
    },
  };
}
