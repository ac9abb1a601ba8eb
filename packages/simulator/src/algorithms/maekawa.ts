/**
 * Maekawa's algorithm. M. Maekawa, "A √N Algorithm for Mutual Exclusion in Decentralized Systems",
 * TOCS 3(2), 1985, with the deadlock fix from B. A. Sanders, "The Information Structure of
 * Distributed Mutual Exclusion Algorithms", TOCS 5(3), 1987.
 *
 * Each member asks a small quorum of arbiters for permission. Any two quorums share an arbiter, and
 * an arbiter only grants one request at a time, so two members can't both succeed. To avoid
 * deadlock, an arbiter asks for its grant back when a request with an earlier timestamp arrives.
 * Assumes FIFO channels and members that never fail.
 */
import { type Algorithm, enter, NOTHING, type Output, send } from '../machine.ts';
import type { Quorums } from './quorums.ts';

/** `time` is the timestamp of the request that the message refers to. */
export interface MaekawaMessage {
  readonly type: 'REQUEST' | 'LOCKED' | 'FAILED' | 'INQUIRE' | 'YIELD' | 'RELEASE';
  readonly time: number;
}

interface Request {
  readonly from: number;
  readonly time: number;
  /** Whether the requester was sent FAILED, which means that another request goes first. */
  hasFailed: boolean;
}

export interface MaekawaState {
  readonly id: number;
  readonly quorum: readonly number[];
  highestTime: number;
  // Arbiter state
  granted: Request | undefined;
  hasInquired: boolean;
  readonly waiting: Request[];
  // Requester state
  own: number | undefined;
  isInside: boolean;
  hasFailed: boolean;
  readonly locked: Set<number>;
  /** Arbiters that want their grant back. */
  readonly inquiries: Set<number>;
}

export interface MaekawaOptions {
  readonly quorums: Quorums;
  /** Whether to apply Sanders's fix, without which members can deadlock. Defaults to true. */
  readonly isCorrected?: boolean;
}

type Outputs = readonly Output<MaekawaMessage, never>[];

export function maekawa({
  quorums,
  isCorrected = true,
}: MaekawaOptions): Algorithm<MaekawaState, MaekawaMessage, never> {
  // Arbiter

  function arbitrate(state: MaekawaState, request: Request): Outputs {
    const { granted, waiting } = state;
    if (!granted) return grant(state, request);
    const best = waiting.reduce(earlier, granted);
    waiting.push(request);
    if (earlier(best, request) === best) return [fail(request)];
    const outputs: Output<MaekawaMessage, never>[] = [];
    // Sanders's fix: tell the request that was first in the queue that it's been displaced.
    if (isCorrected && best !== granted && !best.hasFailed) outputs.push(fail(best));
    if (!state.hasInquired) {
      state.hasInquired = true;
      outputs.push(send(granted.from, { type: 'INQUIRE', time: granted.time }));
    }
    return outputs;
  }

  function receive(state: MaekawaState, from: number, { type, time }: MaekawaMessage): Outputs {
    state.highestTime = Math.max(state.highestTime, time);
    if (type === 'REQUEST') return arbitrate(state, { from, time, hasFailed: false });
    if (type === 'YIELD' || type === 'RELEASE') {
      const { granted } = state;
      if (granted?.from !== from || granted.time !== time) return NOTHING;
      if (type === 'YIELD') state.waiting.push(granted);
      return grantNext(state);
    }
    if (time !== state.own || state.isInside) return NOTHING;
    if (type === 'LOCKED') return lock(state, from);
    if (type === 'INQUIRE') state.inquiries.add(from);
    else state.hasFailed = true;
    return state.hasFailed ? yieldGrants(state) : NOTHING;
  }

  return {
    start: ({ id, members }) => ({
      id,
      quorum: quorums(members)[id]!,
      highestTime: 0,
      granted: undefined,
      hasInquired: false,
      waiting: [],
      own: undefined,
      isInside: false,
      hasFailed: false,
      locked: new Set(),
      inquiries: new Set(),
    }),

    step(state, input) {
      switch (input.type) {
        case 'request':
          state.own = ++state.highestTime;
          state.hasFailed = false;
          return [send(state.quorum, { type: 'REQUEST', time: state.own })];
        case 'message':
          return receive(state, input.from, input.message);
        case 'release':
          return release(state);
        default:
          return NOTHING;
      }
    },
  };
}

function earlier(a: Request, b: Request): Request {
  return a.time < b.time || (a.time === b.time && a.from < b.from) ? a : b;
}

function fail(request: Request): Output<MaekawaMessage, never> {
  request.hasFailed = true;
  return send(request.from, { type: 'FAILED', time: request.time });
}

function grant(state: MaekawaState, request: Request): Outputs {
  state.granted = request;
  state.hasInquired = false;
  return [send(request.from, { type: 'LOCKED', time: request.time })];
}

function grantNext(state: MaekawaState): Outputs {
  const [first, ...others] = state.waiting;
  state.granted = undefined;
  if (!first) return NOTHING;
  const next = others.reduce(earlier, first);
  state.waiting.splice(state.waiting.indexOf(next), 1);
  return grant(state, next);
}

function lock(state: MaekawaState, from: number): Outputs {
  state.locked.add(from);
  if (state.locked.size < state.quorum.length) return NOTHING;
  state.isInside = true;
  return [enter()];
}

/** Gives grants back to the arbiters that asked for them. Those arbiters requeue the request. */
function yieldGrants(state: MaekawaState): Outputs {
  const arbiters = [...state.inquiries].filter((arbiter) => state.locked.delete(arbiter));
  state.inquiries.clear();
  const time = state.own!;
  return arbiters.map((arbiter) => send(arbiter, { type: 'YIELD' as const, time }));
}

function release(state: MaekawaState): Outputs {
  const time = state.own!;
  state.own = undefined;
  state.isInside = false;
  state.locked.clear();
  state.inquiries.clear();
  return [send(state.quorum, { type: 'RELEASE', time })];
}
