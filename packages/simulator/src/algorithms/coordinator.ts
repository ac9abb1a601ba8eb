/**
 * A central coordinator: one member leases the lock to all the others. This is the cheapest
 * algorithm, but nobody can get the lock while the coordinator is down.
 * `coordinator-with-backup.ts` adds failover.
 *
 * The holder measures its lease from when it sent the request, and the coordinator measures it from
 * when it granted the lock. That way, the lease expires at the holder first, no matter how long the
 * messages took. Tolerates lost messages, pauses, and crashes of any member, as long as crashed
 * members restart.
 */
import {
  type Algorithm,
  clearTimer,
  EXIT,
  enter,
  type Member,
  NOTHING,
  type Output,
  send,
  setTimer,
} from '../machine.ts';

export interface CoordinatorOptions {
  /** How long a grant lasts unless the holder renews it. */
  readonly ttlMs: number;
  /** The maximum difference between two clocks' rates. Defaults to 0.001. */
  readonly drift?: number;
  /**
   * Whether a new coordinator waits for its predecessor's grants to expire. Defaults to true, and
   * turning it off is unsafe.
   */
  readonly waitsForOldGrants?: boolean;
}

/** `request` is a per-client sequence number that lets the coordinator recognize retries. */
export type CoordinatorMessage =
  | { readonly type: 'ASK'; readonly request: number; readonly sentMs: number }
  | {
      readonly type: 'GRANT';
      readonly request: number;
      readonly sentMs: number;
      readonly token: number;
    }
  | { readonly type: 'RELEASE'; readonly token: number };

interface Waiting {
  readonly client: number;
  readonly request: number;
  /** When the client sent its latest ASK, on its own clock. */
  readonly sentMs: number;
}

interface Grant {
  readonly client: number;
  readonly request: number;
  readonly token: number;
  readonly untilMs: number;
}

/**
 * The coordinator's state. It isn't durable, so a new coordinator has to wait until all earlier
 * grants have expired.
 */
interface Office {
  /** The high bits of this coordinator's tokens. Each new coordinator has a higher epoch. */
  readonly epoch: number;
  grants: number;
  holder: Grant | undefined;
  readonly queue: Waiting[];
}

export interface CoordinatorState {
  readonly self: Member;
  /** The members that can act as the coordinator. */
  readonly coordinators: readonly number[];
  office: Office | undefined;
  // Client state
  requests: number;
  /** The current request's number. Only set while the member wants or holds the lock. */
  request: number | undefined;
  token: number | undefined;
  grantor: number;
}

const NUMBERS_PER_EPOCH = 2 ** 32;
/** Stands in for whoever got the lock from the previous coordinator. */
const UNKNOWN_CLIENT = -1;

type CoordinatorOutputs = readonly Output<CoordinatorMessage, never>[];

export interface CoordinatorMachine extends Algorithm<CoordinatorState, CoordinatorMessage, never> {
  takeOffice(state: CoordinatorState, epoch: number, now: number): CoordinatorOutputs;
}

export function coordinator(options: CoordinatorOptions): CoordinatorMachine {
  const { ttlMs, drift = 0.001, waitsForOldGrants = true } = options;

  // Coordinator

  /**
   * Makes this member the coordinator. After epoch 0, it waits one TTL before granting anything,
   * because its predecessor may have just granted the lock.
   */
  function takeOffice(state: CoordinatorState, epoch: number, now: number): CoordinatorOutputs {
    state.office = { epoch, grants: 0, holder: undefined, queue: [] };
    if (epoch === 0 || !waitsForOldGrants) return NOTHING;
    const untilMs = now + ttlMs * (1 + drift);
    state.office.holder = { client: UNKNOWN_CLIENT, request: 0, token: 0, untilMs };
    return [setTimer('grant ends', untilMs)];
  }

  function grantNext(office: Office, now: number): CoordinatorOutputs {
    const next = office.holder ? undefined : office.queue.shift();
    return next
      ? grant(office, next, office.epoch * NUMBERS_PER_EPOCH + ++office.grants, now)
      : NOTHING;
  }

  function grant(office: Office, next: Waiting, token: number, now: number): CoordinatorOutputs {
    const { client, request, sentMs } = next;
    const untilMs = now + ttlMs;
    office.holder = { client, request, token, untilMs };
    return [
      send(client, { type: 'GRANT', request, sentMs, token }),
      setTimer('grant ends', untilMs),
    ];
  }

  function enqueue(office: Office, asked: Waiting, now: number): CoordinatorOutputs {
    const { holder, queue } = office;
    const { client, request } = asked;
    if (holder?.client === client) {
      if (request === holder.request) return grant(office, asked, holder.token, now);
      if (request < holder.request) return NOTHING;
      // A newer request means that the client is done, even though its RELEASE hasn't arrived.
      office.holder = undefined;
    }
    const place = queue.findIndex((waiting) => waiting.client === client);
    if (place < 0) queue.push(asked);
    else if (request >= queue[place]!.request) queue[place] = asked;
    return grantNext(office, now);
  }

  function free(office: Office, token: number, now: number): CoordinatorOutputs {
    if (office.holder?.token !== token) return NOTHING;
    office.holder = undefined;
    return [clearTimer('grant ends'), ...grantNext(office, now)];
  }

  // Client

  function ask(state: CoordinatorState, now: number): CoordinatorOutputs {
    return [
      send(state.coordinators, { type: 'ASK', request: state.request!, sentMs: now }),
      setTimer('ask', now + ttlMs / 4),
    ];
  }

  function receiveGrant(
    state: CoordinatorState,
    from: number,
    message: CoordinatorMessage & { readonly type: 'GRANT' },
    now: number,
  ): CoordinatorOutputs {
    const { token, request, sentMs } = message;
    if (request !== state.request) return [send(from, { type: 'RELEASE', token })];
    const untilMs = sentMs + ttlMs * (1 - drift);
    // A coordinator that was paused may not know yet that it's been replaced.
    const isStale = state.token !== undefined && token < state.token;
    if (now >= untilMs || isStale) return NOTHING;
    const expiry = setTimer('expire', untilMs);
    if (state.token === token) return [expiry];
    state.token = token;
    state.grantor = from;
    return [expiry, enter(token)];
  }

  function finish(state: CoordinatorState): CoordinatorOutputs {
    const { token, grantor } = state;
    state.request = undefined;
    state.token = undefined;
    return [
      send(grantor, { type: 'RELEASE', token: token! }),
      clearTimer('ask'),
      clearTimer('expire'),
    ];
  }

  return {
    takeOffice,

    start: (self) => ({
      self,
      coordinators: [0],
      office: undefined,
      requests: 0,
      request: undefined,
      token: undefined,
      grantor: 0,
    }),

    describe({ office }) {
      if (!office) return {};
      const { epoch, holder } = office;
      return {
        role: 'coordinator',
        epoch,
        ...(holder?.client === UNKNOWN_CLIENT && { oldLeasesEndAt: holder.untilMs }),
      };
    },

    step(state, input, now) {
      const { office, self } = state;
      switch (input.type) {
        case 'start':
          return state.coordinators[0] === self.id ? takeOffice(state, self.incarnation, now) : [];
        case 'request':
          state.request = self.incarnation * NUMBERS_PER_EPOCH + ++state.requests;
          return ask(state, now);
        case 'release':
          return finish(state);
        case 'message': {
          const { from, message } = input;
          if (message.type === 'GRANT') return receiveGrant(state, from, message, now);
          if (!office) return NOTHING;
          if (message.type === 'RELEASE') return free(office, message.token, now);
          const { request, sentMs } = message;
          return enqueue(office, { client: from, request, sentMs }, now);
        }
        case 'timer':
          if (input.name === 'ask') return ask(state, now);
          if (input.name === 'expire') return [...finish(state), EXIT];
          return office?.holder ? free(office, office.holder.token, now) : NOTHING;
      }
    },
  };
}
