/**
 * Tests leader election on a real kube-apiserver. Three candidates increment a counter in
 * PostgreSQL. Each fault deposes the leader between its read and its write, and it sends that write
 * after its successor's. As the control, three more candidates go through the same faults without
 * the guard.
 */
import assert from 'node:assert/strict';
import type { ChildProcess } from 'node:child_process';
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { accepts, stopProcess } from '#support/servers/daemon.ts';
import { type Cluster, LEASES, startKubernetes } from '#support/servers/kubernetes.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import { eventually } from '#support/waiting.ts';
import { createHoldfast } from '../../../packages/holdfast/src/database/postgres/index.ts';
import { connectKubernetes } from '../../../packages/holdfast/src/integrations/kubernetes/index.ts';
import type { Context, Experiment, Results } from '../../../scripts/experiment.ts';
import { startChild } from '../support/child.ts';
import type { CandidateEvent } from './kubernetes/candidate.ts';

const CANDIDATE = new URL('./kubernetes/candidate.ts', import.meta.url);
const PATIENCE_MS = 60_000;

type Event = CandidateEvent & { readonly child: ChildProcess; readonly group: Group };

interface Group {
  readonly name: string;
  readonly children: readonly ChildProcess[];
  readonly events: Event[];
  staleWritesRejected: number;
}

const FAULTS: Record<string, (cluster: Cluster, leaders: readonly Event[]) => Promise<void>> = {
  async pause(_cluster, leaders) {
    for (const { child } of leaders) await stopProcess(child.pid!);
  },
  async 'restart of the API server'(cluster, leaders) {
    await cluster.apiServer!.kill();
    assert(!(await accepts(cluster.apiServer!.port)), 'the API server is down');
    for (const { group, token } of leaders)
      await waitFor(
        group,
        'the leader to stop',
        (event) => event.type === 'lost' && event.token === token,
      );
    await cluster.startApiServer();
  },
  async 'deleted Lease'(cluster, leaders) {
    for (const { group } of leaders) {
      const { status } = await cluster.call<{ status: string }>(
        'DELETE',
        `${LEASES}/${group.name}`,
      );
      assert.equal(status, 'Success');
    }
  },
};

export const experiment: Experiment = {
  about:
    'elections on Kubernetes Leases survive pauses, restarts, and deletions, and work with client-go',
  needs: {
    'kube-apiserver': 'conda-forge:kubernetes-server',
    etcd: 'etcd-server',
    initdb: 'postgresql',
  },
  async run(context) {
    const cluster = await startKubernetes();
    context.cleanup(() => cluster.stop());
    const postgres = await startPostgres();
    context.cleanup(() => postgres.stop());
    const pool = new pg.Pool({ connectionString: postgres.url }).on('error', () => {});
    context.cleanup(() => pool.end());
    await pool.query(
      `create table counters as select unnest(array['guarded', 'control']) as name, 0 as value, 0 as writes`,
    );
    const groups = await Promise.all(
      ['guarded', 'control'].map((name) =>
        startGroup(context, name, [cluster.configPath, postgres.url]),
      ),
    );
    const children = groups.flatMap((group) => group.children);
    for (const child of children) child.send('start');
    const faults = await injectFaults(context, cluster, groups);
    for (const child of children)
      assert(child.removeAllListeners('exit').kill('SIGKILL'), 'each candidate still runs');
    const [guarded, control] = [
      await summarize(groups[0]!, pool),
      await summarize(groups[1]!, pool),
    ];
    context.log('beside kube-controller-manager');
    const shared = await shareWithClientGo(cluster);
    context.log('rebuilt cluster');
    const rebuilt = await rebuild(cluster, pool);
    const { gitVersion } = await cluster.call<{ gitVersion: string }>('GET', '/version');
    const broke = control['lost updates'] >= faults;
    return {
      ok:
        broke &&
        guarded['tokens increase'] &&
        guarded['stale writes rejected'] === faults &&
        guarded['lost updates'] === 0,
      results: { kubernetes: gitVersion, faults, ...guarded, ...shared, ...rebuilt },
      control: { broke, ...control },
    };
  },
};

async function startGroup(context: Context, name: string, args: string[]): Promise<Group> {
  const start = async () => (await startChild(context, CANDIDATE, [name, ...args]))[0];
  const children = await Promise.all([start(), start(), start()]);
  const group: Group = { name, children, events: [], staleWritesRejected: 0 };
  for (const child of children)
    child.on('message', (event: CandidateEvent) => group.events.push({ ...event, child, group }));
  return group;
}

async function injectFaults(
  { long, log }: Context,
  cluster: Cluster,
  groups: Group[],
): Promise<number> {
  const faults = Array.from({ length: long ? 8 : 1 }, () => Object.entries(FAULTS)).flat();
  for (const [name, inject] of faults) {
    const leaders = await Promise.all(groups.map(stallLeader));
    await inject(cluster, leaders);
    log(`${name}: ${(await Promise.all(leaders.map(writeLate))).join('; ')}`);
  }
  return faults.length;
}

async function stallLeader(group: Group): Promise<Event> {
  const from = group.events.length;
  for (const child of group.children) child.send('stall');
  const leader = await waitFor(
    group,
    'a leader',
    ({ type }, at) => at >= from && type === 'stalled',
  );
  for (const child of group.children) if (child !== leader.child) child.send('continue');
  return leader;
}

async function writeLate({ group, child, token }: Event): Promise<string> {
  const next = await waitFor(
    group,
    'a successor',
    (event) => event.type === 'written' && event.token > token,
  );
  const from = group.events.length;
  child.kill('SIGCONT');
  child.send('continue');
  const { type } = await waitFor(
    group,
    'the late write',
    (event, at) => at >= from && event.token === token && event.type !== 'lost',
  );
  if (type === 'refused') group.staleWritesRejected++;
  return `${group.name}, token ${token} after ${next.token}: ${type}`;
}

async function waitFor(
  { name, events }: Group,
  what: string,
  matches: (event: Event, at: number) => boolean,
): Promise<Event> {
  await eventually(() => events.some(matches), `${what} (${name})`, PATIENCE_MS);
  return events.find(matches)!;
}

async function summarize({ name, events, staleWritesRejected }: Group, pool: pg.Pool) {
  const tokens = events.filter(({ type }) => type === 'elected').map(({ token }) => token);
  const { value, writes } = (await pool.query('select * from counters where name = $1', [name]))
    .rows[0];
  return {
    terms: tokens.length,
    'tokens increase': tokens.every((token, at) => token > (tokens[at - 1] ?? 0)),
    updates: writes as number,
    'stale writes rejected': staleWritesRejected,
    'lost updates': writes - value,
  };
}

/**
 * Checks that our candidate and client-go's wait for each other. Each has to wait 6 s, which is
 * longer than the other's lease.
 */
async function shareWithClientGo(cluster: Cluster): Promise<Results> {
  await using locks = await connectKubernetes({
    kubeConfig: cluster.loadConfig(),
    ttl: '3s',
    log: () => {},
  });
  const election = locks.election('shared');
  const first = await election.campaign();
  await using manager = await cluster.startControllerManager('shared');
  const hasLed = () => /successfully acquired lease/i.test(manager.output());
  await eventually(
    () => /attempting to acquire/i.test(manager.output()),
    'client-go to campaign',
    PATIENCE_MS,
  );
  await pause(6_000);
  assert(first.held && !hasLed(), 'client-go waits for our leader');
  await first.resign();
  await eventually(hasLed, 'client-go to lead');
  await assert.rejects(election.campaign({ waitTimeout: '6s' }), { code: 'not-acquired' });
  await manager.kill();
  assert((await election.campaign({ waitTimeout: PATIENCE_MS })).token > first.token);
  return { 'client-go and our candidate wait for each other': true };
}

/**
 * Rebuilds the cluster on an empty etcd, whose revisions restart at 1. The guard must reject the
 * new tokens until we set `tokenOffset`.
 */
async function rebuild(cluster: Cluster, pool: pg.Pool): Promise<Results> {
  const writeFenced = async (tokenOffset: number): Promise<number> => {
    await using locks = await connectKubernetes({ kubeConfig: cluster.loadConfig(), tokenOffset });
    await using holdfast = await createHoldfast(pool, { locks });
    return await locks.withLock('rebuilt', (grant) => holdfast.withFence(grant, () => grant.token));
  };
  const before = await writeFenced(0);
  await cluster.build();
  await assert.rejects(writeFenced(0), { code: 'stale-token' });
  return { 'token before the rebuild': before, 'token with the offset': await writeFenced(1e14) };
}
