/**
 * Raft's leader election, without the replicated log. D. Ongaro and J. Ousterhout, "In Search of an
 * Understandable Consensus Algorithm", USENIX ATC 2014.
 *
 * Time is divided into terms. Each member gets one vote per term and stores it durably before
 * responding, so a term can't have two leaders. The term serves as the fencing token. Tolerates a
 * minority of members crashing, restarts, pauses, lost messages, and partitions.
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
  write,
} from '../machine.ts';

export interface VoteMessage {
  readonly type: 'REQUEST_VOTE' | 'VOTE' | 'HEARTBEAT';
  readonly term: number;
}

export interface VoteRecord {
  readonly term: number;
  readonly votedFor: number | undefined;
}

export interface VoteOptions {
  /** The minimum election timeout. Each timeout is random, between one and two times this value. */
  readonly timeoutMs: number;
  readonly heartbeatEveryMs: number;
}

export interface VoteState {
  readonly self: Member;
  term: number;
  votedFor: number | undefined;
  isLeading: boolean;
  /** Whether the member requested votes in this term and hasn't heard from a leader since. */
  isCandidate: boolean;
  readonly votes: Set<number>;
}

type Outputs = readonly Output<VoteMessage, VoteRecord>[];

export function raftElection(options: VoteOptions): Algorithm<VoteState, VoteMessage, VoteRecord> {
  const { timeoutMs, heartbeatEveryMs } = options;

  function waitForLeader({ self }: VoteState, now: number): Output<never, never> {
    return setTimer('elect', now + timeoutMs * (1 + self.random.next()));
  }

  function elect(state: VoteState, now: number): Outputs {
    const { id } = state.self;
    state.term++;
    state.votedFor = id;
    state.isCandidate = true;
    state.votes.clear();
    return [
      persist(state),
      send(otherMembers(state.self), { type: 'REQUEST_VOTE', term: state.term }),
      waitForLeader(state, now),
      ...count(state, id, now),
    ];
  }

  function count(state: VoteState, from: number, now: number): Outputs {
    const { votes, self, term } = state;
    votes.add(from);
    if (state.isLeading || votes.size <= self.members / 2) return NOTHING;
    state.isLeading = true;
    return [enter(term), clearTimer('elect'), ...announce(state, now)];
  }

  function announce({ self, term }: VoteState, now: number): Outputs {
    return [
      send(otherMembers(self), { type: 'HEARTBEAT', term }),
      setTimer('announce', now + heartbeatEveryMs),
    ];
  }

  function enterTerm(state: VoteState, term: number, now: number): Outputs {
    const wasLeading = state.isLeading;
    state.term = term;
    state.votedFor = undefined;
    state.isLeading = false;
    state.isCandidate = false;
    return wasLeading ? [EXIT, clearTimer('announce'), waitForLeader(state, now)] : NOTHING;
  }

  function receive(state: VoteState, from: number, message: VoteMessage, now: number): Outputs {
    const { type, term } = message;
    if (term < state.term) return NOTHING;
    const outputs = term > state.term ? enterTerm(state, term, now) : NOTHING;
    if (type === 'HEARTBEAT') {
      state.isCandidate = false;
      return [...outputs, waitForLeader(state, now)];
    }
    if (type === 'VOTE')
      return state.votedFor === state.self.id ? count(state, from, now) : outputs;
    if (state.votedFor !== undefined && state.votedFor !== from) return outputs;
    state.votedFor = from;
    return [
      ...outputs,
      persist(state),
      send(from, { type: 'VOTE', term }),
      waitForLeader(state, now),
    ];
  }

  return {
    start: (self, record) => ({
      self,
      term: record?.term ?? 0,
      votedFor: record?.votedFor,
      isLeading: false,
      isCandidate: false,
      votes: new Set(),
    }),

    describe({ term, votedFor, isLeading, isCandidate, votes }) {
      if (!isLeading && !isCandidate) return { role: 'follower', term, votedFor };
      return { role: isLeading ? 'leader' : 'candidate', term, votedFor, votes: votes.size };
    },

    step(state, input, now) {
      switch (input.type) {
        case 'start':
          return [waitForLeader(state, now)];
        case 'message':
          return receive(state, input.from, input.message, now);
        case 'timer':
          return input.name === 'elect' ? elect(state, now) : announce(state, now);
        default:
          return NOTHING;
      }
    },
  };
}

function persist({ term, votedFor }: VoteState): Output<never, VoteRecord> {
  return write({ term, votedFor });
}
