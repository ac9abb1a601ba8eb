/**
 * Turns a situation into a recommendation: a backend, a TTL, protection against stale writes, and
 * sample code.
 */
import { formatFigure } from '../scenarios/format.ts';
import { type Backend, GUARD_CODE, TRANSACTION_CODE, writeCode } from './code.ts';
import { needsMajority, needsThirdMember, patienceMs, type Situation } from './situation.ts';

export interface Plan {
  /** What to use. `algorithm` means that none of Holdfast's backends suits this network. */
  readonly use: 'transaction' | 'algorithm' | Backend;
  readonly title: string;
  readonly steps: readonly Step[];
  readonly code: string;
}

type Step = readonly [topic: string, text: string];

/** The algorithm that did best in the simulation. */
interface Winner {
  readonly name: string;
  readonly hasDeadline: boolean;
  readonly waitMs: number;
}

const TITLES: Readonly<Record<Backend, string>> = {
  postgres: 'PostgreSQL',
  redis: 'Redis',
  etcd: 'a three-node etcd cluster',
};

/**
 * The longest message delay at which we recommend a backend. Clients time out after 8 seconds, and
 * a request to a cluster takes four messages.
 */
const DELAY_MS_MAX = 1_000;
const TTL_S_MIN = 10;
const LOCK_DELAY_S = 60;

const format = (ms: number): string => formatFigure(ms, 'ms');

export function makePlan(situation: Situation, winner: Winner): Plan {
  const { medium, delayMs, resource, liars } = situation;
  if (medium !== 'links' || delayMs > DELAY_MS_MAX) return planAlgorithm(situation, winner);
  return resource === 'rows' && liars === 0 ? TRANSACTION : planBackend(situation);
}

const TRANSACTION: Plan = {
  use: 'transaction',
  title: 'A plain transaction is enough',
  steps: [
    ['Why', "The database locks the rows, and a client that loses its row locks can't commit."],
    [
      'Timeout',
      'Set idle_in_transaction_session_timeout, so that a paused client releases its rows.',
    ],
  ],
  code: TRANSACTION_CODE,
};

function planBackend(situation: Situation): Plan {
  const { liars, delayMs, checksTokens } = situation;
  const [backend, why] = chooseBackend(situation);
  const trips = ['to the backend'];
  if (backend === 'etcd') trips.push('for its replication');
  if (liars > 0) trips.push('to the witnesses');
  const grantMs = 2 * delayMs * trips.length;
  // Make the TTL long enough for several renewals, so that losing one doesn't matter.
  const ttlS = Math.max(TTL_S_MIN, Math.ceil((10 * grantMs) / 1_000));
  // A `lockDelay` is no use against a Byzantine backend, which could simply ignore it.
  const lockDelayS = checksTokens || liars > 0 ? 0 : LOCK_DELAY_S;
  const protection = lockDelayS
    ? 'a lockDelay'
    : liars
      ? `${3 * liars + 1} witnesses and a guard`
      : 'a guard';
  const queue =
    situation.load === 'saturated'
      ? ` The last member in line waits ${format((situation.members - 1) * grantMs)} plus the time that the others hold the lock.`
      : '';
  return {
    use: backend,
    title: `Use ${TITLES[backend]}, with ${protection}`,
    steps: [
      ['Backend', why],
      ['TTL', `${ttlS} s. A crashed holder blocks the lock for about ${ttlS + lockDelayS} s.`],
      ['Stale writes', describeProtection(situation)],
      [
        'Wait',
        `${format(grantMs)} for an uncontended lock, plus disk writes: a round trip ${trips.join(', and one ')}.${queue}`,
      ],
    ],
    code: writeCode(situation, { backend, ttlS, lockDelayS }),
  };
}

function chooseBackend(situation: Situation): [Backend, why: string] {
  const { resource, members, delayMs } = situation;
  const beside =
    "Keep the locks next to the data, because a member that can't reach the database can't do anything anyway.";
  if (resource === 'redis')
    return [
      'redis',
      `${beside} Set appendonly yes and appendfsync always. A failover may lose locks, high-water marks, and data. If you can't accept that, move them to PostgreSQL.`,
    ];
  if (resource !== 'service')
    return [
      'postgres',
      `${beside} For failover, use a synchronous replica, which adds a round trip.`,
    ];
  if (!needsMajority(situation)) {
    return [
      'postgres',
      "One server is enough if you don't need to survive crashes or partitions. If you don't have PostgreSQL, a single etcd member works too.",
    ];
  }
  const place =
    members === 2
      ? 'Run etcd on both members and on a third machine.'
      : 'Run etcd in three separate failure domains.';
  // etcd recommends an election timeout of ten round trips, so its one-second default is too short
  // here.
  const tuning =
    delayMs > 50
      ? ` Start it with --heartbeat-interval ${Math.ceil(2 * delayMs)} --election-timeout ${Math.ceil(20 * delayMs)}.`
      : '';
  return [
    'etcd',
    `${place} Members that can reach two of the three nodes keep working, and the rest wait.${tuning}`,
  ];
}

const GUIDES: Readonly<Record<Situation['resource'], string>> = {
  rows: 'docs/guides/database.md',
  postgres: 'docs/guides/database.md',
  redis: 'docs/guides/redis.md',
  service: 'docs/guides/http-services.md',
};

function describeProtection({ liars, checksTokens, resource }: Situation): string {
  if (liars > 0) {
    return `Run ${3 * liars + 1} witnesses on separate machines, and send every write through an HTTP guard that requires ${2 * liars + 1} signatures. Holders must be honest: no lock stops a holder from writing wrong data. See docs/guides/witnesses.md.`;
  }
  if (checksTokens)
    return `The guard rejects them, even after a long pause. To set it up, see ${GUIDES[resource]}.`;
  return `If a holder's lease expires, lockDelay makes the next holder wait ${LOCK_DELAY_S} s so that writes still in flight can finish. The code below also waits that long before it releases the lock after a failed write. A longer pause still does damage, so set the delay above your longest pause. Only a guard fully protects you. See docs/guides/why-fencing.md.`;
}

function planAlgorithm(situation: Situation, { name, hasDeadline, waitMs }: Winner): Plan {
  const { load, liars } = situation;
  return {
    use: 'algorithm',
    title: `Build "${name}" into the members${needsThirdMember(situation) ? ', and add a third member' : ''}`,
    steps: [
      [
        'Backend',
        `None. Backends need TCP links with a delay of at most ${format(DELAY_MS_MAX)}. Port the state machine in packages/simulator/src/algorithms.${liars > 0 ? ' It trusts every member, so keep Byzantine members out of the group.' : ''}`,
      ],
      [
        'TTL',
        hasDeadline
          ? `${format(5 * patienceMs(situation))} in the simulation, which allows for many lost messages. Your TTL must cover at least your longest task plus two round trips.`
          : 'None. The others wait until the holder releases.',
      ],
      [
        'Stale writes',
        hasDeadline
          ? "The resource must check fencing tokens, as shown below. If it can't, make each new holder wait longer than your longest pause."
          : 'The holder releases only after the resource has confirmed its writes.',
      ],
      [
        'Wait',
        `${format(waitMs)} ${load === 'light' ? 'for an uncontended lock' : 'per handoff'}, measured in the simulation.`,
      ],
    ],
    code: hasDeadline ? GUARD_CODE : '',
  };
}
