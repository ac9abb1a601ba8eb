/**
 * A coordinator, and a second one that takes over when it fails. Members 0 and 1 compete for the office; member 2 has the
 * third vote. The office is a majority lease, and its token is the epoch of all grants.
 *
 * The order of a failover is binding: wait until the office of the old coordinator has ended, begin a higher epoch, wait until
 * the grants of the old coordinator have ended, then grant.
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

/** A message about the office, as opposed to one about the lock. */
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
/** Timers of the office have this prefix. */
const PREFIX = 'office: ';

type Outputs = readonly Output<BackupMessage, LeaseRecord>[];

export function coordinatorWithBackup(
  options: BackupOptions,
): Algorithm<BackupState, BackupMessage, LeaseRecord> {
  const lock = coordinator(options);
  const office = paxosLease(options.office);

  /** Translates the outputs of the lease, and takes or leaves the office as it says. */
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

  /** The lease may have ended while the process was paused, before its timer could say so. */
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

    describe: (state) => ({
      ...(state.office.self.id < VOTERS && office.describe!(state.office)),
      ...lock.describe!(state.lock),
    }),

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
