/**
 * A central coordinator with a backup that takes over if the primary fails.
 *
 * Members 0 and 1 compete for the primary role, which the code calls the "office", and member 2
 * breaks ties. The office is a lease granted by a majority. Its fencing token becomes the epoch of
 * every lock that the primary grants.
 *
 * A failover is only safe in this order:
 *
 * 1. Wait for the old primary's lease to expire.
 * 2. Start a higher epoch.
 * 3. Wait for the old primary's grants to expire.
 * 4. Start granting the lock.
 */
import { type Algorithm, NOTHING, type Output } from '../machine.ts';
import {
  type CoordinatorMessage,
  type CoordinatorOptions,
  type CoordinatorState,
  coordinator,
} from './coordinator.ts';
import {
  type LeaseMessage,
  type LeaseOptions,
  type LeaseRecord,
  type LeaseState,
  paxosLease,
} from './paxos-lease.ts';

export interface BackupOptions extends CoordinatorOptions {
  readonly office: LeaseOptions;
}

/** A message about who the primary is, as opposed to who holds the lock. */
interface OfficeMessage {
  readonly type: 'OFFICE';
  readonly message: LeaseMessage;
}

export type BackupMessage = CoordinatorMessage | OfficeMessage;

export interface BackupState {
  readonly lock: CoordinatorState;
  readonly office: LeaseState;
}

const VOTERS = 3;
/** Keeps the lease's timer names from colliding with the lock's. */
const PREFIX = 'office: ';

type Outputs = readonly Output<BackupMessage, LeaseRecord>[];

export function coordinatorWithBackup(
  options: BackupOptions,
): Algorithm<BackupState, BackupMessage, LeaseRecord> {
  const lock = coordinator(options);
  const office = paxosLease(options.office);

  /** Forwards the lease's outputs, and takes or leaves office when the lease is won or lost. */
  function follow(
    state: BackupState,
    outputs: readonly Output<LeaseMessage, LeaseRecord>[],
    now: number,
  ): Outputs {
    return outputs.flatMap((output): Outputs => {
      switch (output.type) {
        case 'send':
          return [{ ...output, message: { type: 'OFFICE', message: output.message } }];
        case 'timer':
          return [{ ...output, name: PREFIX + output.name }];
        case 'write':
          return [output];
        case 'enter':
          return lock.takeOffice(state.lock, output.token!, now);
        default:
          state.lock.office = undefined;
          return follow(state, office.step(state.office, { type: 'request' }, now), now);
      }
    });
  }

  /**
   * Checks the lease before every step of the lock, because it may have expired during a pause
   * without its timer having fired yet.
   */
  function stepLock(
    state: BackupState,
    input: Parameters<typeof lock.step>[1],
    now: number,
  ): Outputs {
    const expired = office.step(state.office, { type: 'timer', name: 'expire' }, now);
    return [...follow(state, expired, now), ...lock.step(state.lock, input, now)];
  }

  return {
    start: (self, record) => ({
      lock: { ...lock.start(self, undefined), coordinators: [0, 1] },
      office: office.start({ ...self, members: VOTERS }, record),
    }),

    describe(state) {
      if (state.lock.office) return lock.describe!(state.lock);
      // Leave out the ballot, which changes with every renewal and has nothing to do with the lock.
      const { ballot: _, ...vote } = office.describe!(state.office);
      return vote;
    },

    step(state, input, now) {
      const { id } = state.office.self;
      switch (input.type) {
        case 'start': {
          if (id >= VOTERS) return NOTHING;
          const started = office.step(state.office, input, now);
          const request = id < 2 ? office.step(state.office, { type: 'request' }, now) : NOTHING;
          return follow(state, [...started, ...request], now);
        }
        case 'message': {
          const { from, message } = input;
          if (message.type !== 'OFFICE') return stepLock(state, { ...input, message }, now);
          const inner = { type: 'message' as const, from, message: message.message };
          return follow(state, office.step(state.office, inner, now), now);
        }
        case 'timer': {
          if (!input.name.startsWith(PREFIX)) return stepLock(state, input, now);
          const inner = { type: 'timer' as const, name: input.name.slice(PREFIX.length) };
          return follow(state, office.step(state.office, inner, now), now);
        }
        default:
          return stepLock(state, input, now);
      }
    },
  };
}
