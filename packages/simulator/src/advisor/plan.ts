/** Turns a situation into something to use: a backend, a TTL, a protection against late writes, and the code. */
import { formatFigure } from '../scenarios/format.ts';
import { type Backend, GUARD_CODE, TRANSACTION_CODE, writeCode } from './code.ts';
import { needsMajority, needsThirdMember, patienceMs, type Situation } from './situation.ts';

export interface Plan {
  /** `algorithm` means that no backend of Holdfast suits the network. */
  readonly use: 'transaction' | 'algorithm' | Backend;
  readonly title: string;
  readonly steps: readonly Step[];
  readonly code: string;
}

type Step = readonly [topic: string, text: string];

/** The algorithm that did best in the runs. */
interface Winner {
  readonly name: string;
  readonly hasDeadline: boolean;
  readonly waitMs: number;
}

const TITLES: Readonly<Record<Backend, string>> = {
  postgres: 'PostgreSQL',
  redis: 'Redis',
  etcd: 'an etcd cluster of three',
};

/** Clients give up a request after 8 s, and one request to a cluster takes four messages. */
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
    ['Why', 'The database locks the rows, and a client that has lost them cannot commit.'],
    ['Timeout', 'Set idle_in_transaction_session_timeout, so that a paused client frees its rows.'],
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
  // Several renewals fit into it, so one may be lost.
  const ttlS = Math.max(TTL_S_MIN, Math.ceil((10 * grantMs) / 1_000));
  // A backend that lies would not keep a delay.
  const lockDelayS = checksTokens || liars > 0 ? 0 : LOCK_DELAY_S;
  const protection = lockDelayS
    ? 'a lockDelay'
    : liars
      ? `${3 * liars + 1} witnesses and a guard`
      : 'a guard';
  const queue =
    situation.load === 'saturated'
      ? ` Behind all others: ${format((situation.members - 1) * grantMs)} plus their work.`
      : '';
  return {
    use: backend,
    title: `Use ${TITLES[backend]}, with ${protection}`,
    steps: [
      ['Backend', why],
      ['TTL', `${ttlS} s. A holder that fails blocks the lock for about ${ttlS + lockDelayS} s.`],
      ['Late writes', describeProtection(situation)],
      [
        'Wait',
        `${format(grantMs)} for a free lock, plus writes to disk: a round trip ${trips.join(', and one ')}.${queue}`,
      ],
    ],
    code: writeCode(situation, { backend, ttlS, lockDelayS }),
  };
}

function chooseBackend(situation: Situation): [Backend, why: string] {
  const { resource, members, delayMs } = situation;
  const beside =
    'Keep the locks beside the data. A member that cannot reach this database cannot work anyway.';
  if (resource === 'redis')
    return [
      'redis',
      `${beside} Set appendonly yes and appendfsync always. A failover may lose locks, marks and data; if that is too much, move them to PostgreSQL.`,
    ];
  if (resource !== 'service')
    return [
      'postgres',
      `${beside} For a failover, use a synchronous replica, which adds a round trip.`,
    ];
  if (!needsMajority(situation)) {
    return [
      'postgres',
      'One server is enough without crashes and partitions. If you have no PostgreSQL, run `holdfast server run`.',
    ];
  }
  const place =
    members === 2
      ? 'Run etcd on both members and on a third machine.'
      : 'Run etcd in three places that fail separately.';
  // etcd asks for ten round trips, and its default is one second.
  const tuning =
    delayMs > 50
      ? ` Start it with --heartbeat-interval ${Math.ceil(2 * delayMs)} --election-timeout ${Math.ceil(20 * delayMs)}.`
      : '';
  return ['etcd', `${place} Members that reach two of them go on, and the others wait.${tuning}`];
}

const GUIDES: Readonly<Record<Situation['resource'], string>> = {
  rows: 'docs/guides/database.md',
  postgres: 'docs/guides/database.md',
  redis: 'docs/guides/redis.md',
  service: 'docs/guides/http-services.md',
};

function describeProtection({ liars, checksTokens, resource }: Situation): string {
  if (liars > 0) {
    return `Run ${3 * liars + 1} witnesses on separate machines, and let all writes pass an HTTP guard that requires ${2 * liars + 1} signatures. Holders must be honest: no lock stops a holder from writing wrong data. See docs/guides/witnesses.md.`;
  }
  if (checksTokens)
    return `The guard refuses them, after a pause of any length. Set it up as in ${GUIDES[resource]}.`;
  return `After a lost holder, the lockDelay covers a write that is up to ${LOCK_DELAY_S} s late. After a failed write, the code waits as long before it releases. A longer pause still does damage, so raise it above your longest one. Only a guard is safe: docs/guides/why-fencing.md.`;
}

function planAlgorithm(situation: Situation, { name, hasDeadline, waitMs }: Winner): Plan {
  const { load, liars } = situation;
  return {
    use: 'algorithm',
    title: `Build "${name}" into the members${needsThirdMember(situation) ? ', and add a third one' : ''}`,
    steps: [
      [
        'Backend',
        `None. Backends need TCP links with a delay of at most ${format(DELAY_MS_MAX)}. Port the state machine in packages/simulator/src/algorithms.${liars > 0 ? ' It trusts every member, so keep those that may lie out of the group.' : ''}`,
      ],
      [
        'TTL',
        hasDeadline
          ? `${format(5 * patienceMs(situation))}, as in the runs, which allow for many lost messages. It needs at least your longest work plus two round trips.`
          : 'None. The others wait until the holder releases.',
      ],
      [
        'Late writes',
        hasDeadline
          ? 'The resource must compare tokens, as below. If it cannot, let each new holder wait for longer than your longest pause.'
          : 'The holder releases only after the resource has confirmed its writes.',
      ],
      [
        'Wait',
        `${format(waitMs)} ${load === 'light' ? 'for a free lock' : 'between two holders'}, measured in the runs.`,
      ],
    ],
    code: hasDeadline ? GUARD_CODE : '',
  };
}
