/**
 * PaxosLease, based on M. Trencseni, "PaxosLease Revisited". The paper's acceptors are diskless.
 * Ours are durable, so every lease has a higher ballot than the one before it, and the ballot can
 * serve as a fencing token.
 *
 * Every member is both an acceptor, which votes, and a proposer, which requests the lease. While an
 * acceptor is honoring one owner's lease, it rejects other proposers in both phases, so that they
 * can't disrupt a renewal.
 *
 * Tolerates a minority of members crashing, restarts, pauses, lost and duplicated messages,
 * partitions, and clock drift below `drift`.
 */
import {
  type Algorithm,
  allMembers,
  clearTimer,
  EXIT,
  enter,
  type Member,
  NOTHING,
  type Output,
  send,
  setTimer,
  write,
} from '../machine.ts';

export interface LeaseOptions {
  readonly ttlMs: number;
  /** How often the holder renews its lease. Defaults to a third of the TTL. */
  readonly renewEveryMs?: number;
  /**
   * An unsuccessful proposer retries after a random delay of one to two times this value. Must be
   * longer than a full attempt, which takes four message delays and two durable writes.
   */
  readonly retryAfterMs: number;
  /** The maximum difference between two clocks' rates. Defaults to 0.001. */
  readonly drift?: number;
  /** How many votes a lease needs. Defaults to a majority, and anything less is unsafe. */
  readonly quorum?: number;
}

/**
 * One incarnation of a member. A restarted member counts as a different owner, because it doesn't
 * remember what it held.
 */
interface Owner {
  readonly id: number;
  readonly incarnation: number;
}

interface Lease {
  readonly owner: Owner;
  readonly ballot: number;
}

/** Responses echo the ballot and owner, so a delayed response can't count toward a new attempt. */
export type LeaseMessage = Lease &
  (
    | { readonly type: 'PREPARE' | 'PROMISE' | 'ACCEPT' | 'ACCEPTED' | 'RELEASE' }
    | { readonly type: 'REFUSED'; readonly promised: number }
  );

export interface LeaseRecord {
  readonly promised: number;
  readonly accepted: Lease | undefined;
}

interface Attempt {
  readonly ballot: number;
  /** When the attempt started. The proposer times its lease from here, before any acceptor does. */
  readonly sinceMs: number;
  /** Who has voted in the current phase. This is a set because messages can arrive twice. */
  votes: Set<number>;
  isPromised: boolean;
}

export interface LeaseState {
  readonly self: Member;
  readonly owner: Owner;
  readonly everyone: readonly number[];
  // Acceptor state
  promised: number;
  accepted: Lease | undefined;
  acceptedUntilMs: number;
  // Proposer state
  wants: boolean;
  highestBallot: number;
  attempt: Attempt | undefined;
  /** The ballot of the last successful attempt, while the member holds the lease. */
  held: number | undefined;
  heldUntilMs: number;
}

type Outputs = readonly Output<LeaseMessage, LeaseRecord>[];

export function paxosLease(
  options: LeaseOptions,
): Algorithm<LeaseState, LeaseMessage, LeaseRecord> {
  const { ttlMs, retryAfterMs, renewEveryMs = ttlMs / 3, drift = 0.001 } = options;

  const quorum = ({ members }: Member): number => options.quorum ?? Math.floor(members / 2) + 1;

  // Acceptor

  function prepare(state: LeaseState, from: number, lease: Lease, now: number): Outputs {
    if (lease.ballot <= state.promised || isTaken(state, lease, now))
      return reject(state, from, lease);
    state.promised = lease.ballot;
    return [persist(state), respond(from, 'PROMISE', lease)];
  }

  function accept(state: LeaseState, from: number, lease: Lease, now: number): Outputs {
    if (lease.ballot < state.promised || isTaken(state, lease, now))
      return reject(state, from, lease);
    state.promised = lease.ballot;
    state.accepted = { ballot: lease.ballot, owner: lease.owner };
    state.acceptedUntilMs = now + ttlMs;
    return [persist(state), respond(from, 'ACCEPTED', lease)];
  }

  /**
   * Handles a release. This doesn't need a durable write: at worst, a restarted acceptor honors the
   * released lease for one more TTL, which is safe.
   */
  function free(state: LeaseState, lease: Lease, now: number): Outputs {
    const { accepted } = state;
    if (accepted?.ballot !== lease.ballot || !isSame(accepted.owner, lease.owner)) return NOTHING;
    state.accepted = undefined;
    return state.wants && state.held === undefined ? propose(state, now) : NOTHING;
  }

  // Proposer

  function propose(state: LeaseState, now: number): Outputs {
    const { id, members, random } = state.self;
    const round = Math.floor(Math.max(state.highestBallot, state.promised) / members) + 1;
    // The highest ballot in a round wins, so rotate which member gets it.
    const ballot = round * members + ((id + round) % members);
    state.highestBallot = ballot;
    state.attempt = { ballot, sinceMs: now, votes: new Set(), isPromised: false };
    return [
      send(state.everyone, { type: 'PREPARE', ballot, owner: state.owner }),
      setTimer('try', now + retryAfterMs * (1 + random.next())),
    ];
  }

  function countPromise(state: LeaseState, from: number): Outputs {
    const attempt = state.attempt!;
    if (attempt.isPromised) return NOTHING;
    attempt.votes.add(from);
    if (attempt.votes.size < quorum(state.self)) return NOTHING;
    attempt.isPromised = true;
    attempt.votes = new Set();
    const { ballot } = attempt;
    return [send(state.everyone, { type: 'ACCEPT', ballot, owner: state.owner })];
  }

  function countAccepted(state: LeaseState, from: number, now: number): Outputs {
    const { votes, ballot, sinceMs } = state.attempt!;
    const untilMs = sinceMs + ttlMs * (1 - drift);
    votes.add(from);
    if (votes.size < quorum(state.self) || now >= untilMs) return NOTHING;
    const isRenewal = state.held !== undefined;
    state.attempt = undefined;
    state.held = ballot;
    state.heldUntilMs = untilMs;
    const timers = [setTimer('try', sinceMs + renewEveryMs), setTimer('expire', untilMs)];
    return isRenewal ? timers : [enter(ballot), ...timers];
  }

  /** Releases the lease, and cancels any renewal that's in progress. */
  function release(state: LeaseState): Outputs {
    const ballots = [state.held, state.attempt?.ballot].filter((ballot) => ballot !== undefined);
    const { owner } = state;
    forget(state);
    return [
      ...ballots.map((ballot) => send(state.everyone, { type: 'RELEASE' as const, ballot, owner })),
      clearTimer('try'),
      clearTimer('expire'),
    ];
  }

  function expire(state: LeaseState, now: number): Outputs {
    if (state.held === undefined || now < state.heldUntilMs) return NOTHING;
    forget(state);
    return [clearTimer('try'), EXIT];
  }

  function receive(state: LeaseState, from: number, message: LeaseMessage, now: number): Outputs {
    const { type, ballot, owner } = message;
    if (type === 'PREPARE') return prepare(state, from, message, now);
    if (type === 'ACCEPT') return accept(state, from, message, now);
    if (type === 'RELEASE') return free(state, message, now);
    if (type === 'REFUSED') state.highestBallot = Math.max(state.highestBallot, message.promised);
    if (ballot !== state.attempt?.ballot || !isSame(owner, state.owner)) return NOTHING;
    if (type === 'PROMISE') return countPromise(state, from);
    return type === 'ACCEPTED' ? countAccepted(state, from, now) : NOTHING;
  }

  return {
    start: (self, record) => ({
      self,
      owner: { id: self.id, incarnation: self.incarnation },
      everyone: allMembers(self),
      promised: record?.promised ?? 0,
      accepted: record?.accepted,
      acceptedUntilMs: 0,
      wants: false,
      highestBallot: 0,
      attempt: undefined,
      held: undefined,
      heldUntilMs: 0,
    }),

    describe: ({ promised, accepted, acceptedUntilMs }) => ({
      ballot: promised,
      ...(accepted && { votedFor: accepted.owner.id, voteEndsAt: acceptedUntilMs }),
    }),

    step(state, input, now) {
      switch (input.type) {
        case 'start':
          // We can't tell how old the stored lease is, so honor it for a full TTL.
          state.acceptedUntilMs = now + ttlMs;
          return NOTHING;
        case 'request':
          state.wants = true;
          return propose(state, now);
        case 'release':
          return release(state);
        case 'message':
          return receive(state, input.from, input.message, now);
        case 'timer':
          return input.name === 'try' ? propose(state, now) : expire(state, now);
      }
    },
  };
}

function forget(state: LeaseState): void {
  state.wants = false;
  state.held = undefined;
  state.attempt = undefined;
}

function persist({ promised, accepted }: LeaseState): Output<never, LeaseRecord> {
  return write({ promised, accepted });
}

function respond(
  to: number,
  type: 'PROMISE' | 'ACCEPTED',
  { ballot, owner }: Lease,
): Output<LeaseMessage, never> {
  return send(to, { type, ballot, owner });
}

function reject({ promised }: LeaseState, to: number, { ballot, owner }: Lease): Outputs {
  return [send(to, { type: 'REFUSED', ballot, owner, promised })];
}

/** Whether the acceptor is still honoring a different owner's lease. */
function isTaken(
  { accepted, acceptedUntilMs }: LeaseState,
  { owner }: Lease,
  now: number,
): boolean {
  return accepted !== undefined && now < acceptedUntilMs && !isSame(accepted.owner, owner);
}

function isSame(a: Owner, b: Owner): boolean {
  return a.id === b.id && a.incarnation === b.incarnation;
}
