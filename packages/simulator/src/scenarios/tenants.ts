/** Two tenants elect leaders on the same servers, and one tenant holds elections nonstop. */
import { seededRandom } from '../../../holdfast/src/base/random.ts';
import { raftElection, type VoteMessage } from '../algorithms/raft-election.ts';
import type { Algorithm, Output } from '../machine.ts';
import { type Outcome, simulate } from '../simulate.ts';
import type { GroupEvent } from '../world/events.ts';
import { constant } from '../world/laws.ts';
import { links } from '../world/network.ts';
import { endsWithLeader } from './metrics.ts';
import type { Metric, Scenario, Variant } from './scenario.ts';

interface TenantMessage extends VoteMessage {
  readonly tenant: number;
}

const quiet = raftElection({ timeoutMs: 1_000, heartbeatEveryMs: 200 });
/** The noisy tenant's election timeout is shorter than its heartbeat interval. */
const restless = raftElection({ timeoutMs: 100, heartbeatEveryMs: 1_000 });

type State = ReturnType<typeof quiet.start>;
type Record = Parameters<typeof quiet.start>[1];

/**
 * Runs every tenant's election on each server, but only reports tenant 0's leaders. If `separates`
 * is false, servers ignore the tenant ID in messages.
 */
function elections(
  tenants: readonly (typeof quiet)[],
  separates: boolean,
): Algorithm<readonly State[], TenantMessage, readonly Record[]> {
  return {
    start: (self, records) =>
      tenants.map((election, tenant) => {
        const random = tenant === 0 ? self.random : seededRandom(self.id);
        return election.start({ ...self, random }, records?.[tenant]);
      }),
    describe: (states) => quiet.describe!(states[0]!),
    step: (states, input, now) =>
      tenants.flatMap((election, tenant): Output<TenantMessage, readonly Record[]>[] => {
        if (input.type === 'message' && separates && input.message.tenant !== tenant) return [];
        const [owner, name = ''] = input.type === 'timer' ? input.name.split(': ') : [];
        if (input.type === 'timer' && owner !== `${tenant}`) return [];
        const own = input.type === 'timer' ? { ...input, name } : input;
        return election.step(states[tenant]!, own, now).flatMap((output) => {
          if (output.type === 'send') return { ...output, message: { ...output.message, tenant } };
          if (output.type === 'timer') return { ...output, name: `${tenant}: ${output.name}` };
          if (output.type === 'write') return { type: 'write', record: states.map(recordOf) };
          return tenant === 0 ? output : [];
        });
      }),
  };
}

const recordOf = ({ term, votedFor }: State): Record => ({ term, votedFor });

function servers(tenants: readonly (typeof quiet)[], separates: boolean): Variant['setup'] {
  return (seed) => ({
    algorithm: elections(tenants, separates),
    members: 3,
    medium: links({ delayMs: constant(10) }),
    workload: {
      requests: 'each-member',
      requesters: [],
      thinkMs: constant(0),
      holdMs: constant(Number.POSITIVE_INFINITY),
    },
    seed,
    faults: [{ atMs: 4_000, type: 'pause', member: 0, forMs: 3_000, clock: 'runs' }],
  });
}

const UNTIL_MS = 10_000;

function leadersOf({ trace }: Outcome): readonly GroupEvent[] {
  return trace.filter((event) => event.type === 'enter' || event.type === 'exit');
}

/**
 * Measures whether the noisy tenant changes the quiet tenant's leaders, by repeating the run
 * without the noisy tenant.
 */
const disturbed = (theory: number): Metric => ({
  what: 'Runs that disturb the quiet tenant',
  unit: 'share',
  theory,
  required: { atMost: 0 },
  measure: (outcome, setup) => {
    const limits = { untilMs: UNTIL_MS, isTraced: true };
    const alone = simulate({ ...setup, algorithm: elections([quiet], true) }, limits);
    return JSON.stringify(leadersOf(alone)) === JSON.stringify(leadersOf(outcome)) ? 0 : 1;
  },
});

const led = endsWithLeader('Quiet tenant has a leader at the end');

export const tenants: Scenario = {
  name: 'tenants',
  title: 'Tenants on the same servers',
  statement:
    "Two tenants run Raft elections on the same servers, and the noisy one holds elections nonstop. If every message carries a tenant ID, the quiet tenant gets exactly the leaders it would get alone. Only the quiet tenant's terms and votes are shown.",
  variants: [
    {
      name: 'Messages carry a tenant ID',
      setup: servers([quiet, restless], true),
      untilMs: UNTIL_MS,
      isTraced: true,
      runs: 10,
      metrics: [disturbed(0), led],
    },
    {
      name: 'Messages without a tenant ID',
      isMeantToFail: true,
      setup: servers([quiet, restless], false),
      untilMs: UNTIL_MS,
      isTraced: true,
      runs: 10,
      metrics: [disturbed(1), led],
    },
  ],
};
