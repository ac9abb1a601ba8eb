/** Checks that the dashboard and the alert rules use only metrics and labels that exist. */

import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { Registry } from 'prom-client';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { etcdBackend } from '../../packages/etcd/src/backend/backend.ts';
import { openMemoryKv } from '../../packages/etcd/src/kv/memory/kv.ts';
import { type RunningServer, serve } from '../../packages/etcd/src/server/serve.ts';
import {
  KVService,
  LeaseService,
  LockService,
  WatchService,
} from '../../packages/etcd/src/wire/messages/methods.ts';
import { GrpcClient } from '../../packages/etcd/src/wire/net/client/grpc-client.ts';
import { utf8 } from '../../packages/holdfast/src/base/bytes.ts';
import { connect, type LockClient } from '../../packages/holdfast/src/client/client.ts';
import {
  findingMetrics,
  holdfastMetrics,
} from '../../packages/holdfast/src/integrations/metrics.ts';
import { runOnce } from '../support/schedules.ts';
import { installed } from '../support/servers/daemon.ts';

const DASHBOARD = 'docs/observability/dashboard.json';
const ALERTS = 'docs/observability/alerts.yml';
const PAGE = 'docs/reference/metrics.md';

/** Labels that Prometheus adds to every series. */
const TARGET_LABELS = new Set(['job', 'instance']);
/** Metrics of clients and guards. All others must come from the server. */
const CLIENT_METRICS = new Set([
  'holdfast_acquire_total',
  'holdfast_acquire_wait_seconds_bucket',
  'holdfast_hold_seconds_bucket',
  'holdfast_waiters',
  'holdfast_findings',
  'holdfast_lost_total',
  'holdfast_stored_schedule_state',
  'holdfast_schedule_runs_total',
  'holdfast_schedule_takeovers_total',
  'holdfast_schedule_late_seconds_bucket',
  'holdfast_guard_rejected_total',
  'holdfast_guard_accepted_total',
]);

/** Name of a series → names of its labels. */
type Rendered = ReadonlyMap<string, ReadonlySet<string>>;

function rendered(page: string): Rendered {
  const series = new Map<string, Set<string>>();
  for (const line of page.split('\n')) {
    const [, name, labels = ''] = /^([a-z_][a-z0-9_]*)(\{.*\})? \S+$/.exec(line) ?? [];
    if (name === undefined) continue;
    const known = series.get(name) ?? new Set<string>();
    for (const [, label] of labels.matchAll(/[{,]([a-z_]+)="/g)) known.add(label!);
    series.set(name, known);
  }
  return series;
}

interface SelectedSeries {
  readonly name: string;
  readonly labels: readonly string[];
}

const PREFIXES = '(?:holdfast|etcd|grpc|process|nodejs)';

/** Returns the series in an expression, each with the labels that select it. */
function selectedSeries(expression: string): SelectedSeries[] {
  const found = expression.matchAll(new RegExp(`\\b(${PREFIXES}_[a-z0-9_]+)(\\{[^}]*\\})?`, 'g'));
  return [...found]
    .filter(([, name]) => !/^grpc_(?:code|type|service|method)$/.test(name!))
    .map(([, name, selector = '']) => ({
      name: name!,
      labels: [...selector.matchAll(/([a-z_]+)(?:=~|!~|!=|=)"/g)].map((match) => match[1]!),
    }));
}

function missing(expressions: readonly string[], serverSeries: Rendered): string[] {
  return expressions.flatMap(selectedSeries).flatMap(({ name, labels }) => {
    const known = serverSeries.get(name);
    if (!known) return [`${name} is not rendered`];
    return labels
      .filter((label) => !known.has(label) && !TARGET_LABELS.has(label))
      .map((label) => `${name} has no label ${label}`);
  });
}

function expressionsOfDashboard(): string[] {
  const { panels } = JSON.parse(readFileSync(DASHBOARD, 'utf8')) as {
    panels: { targets?: { expr: string }[] }[];
  };
  return panels.flatMap(({ targets = [] }) => targets.map(({ expr }) => expr));
}

function expressionsOfAlerts(): string[] {
  return [...readFileSync(ALERTS, 'utf8').matchAll(/^ +expr: (.+)$/gm)].map((match) => match[1]!);
}

let server: RunningServer;
let client: GrpcClient;
let locks: LockClient;
let serverSeries: Rendered;
let clientSeries: Rendered;

beforeAll(async () => {
  const kv = await openMemoryKv();
  server = await serve({ kv, listen: { port: 0 } });
  client = new GrpcClient({ port: server.port });
  await client.unary(KVService.Put, { key: utf8('a') });
  await client.unary(KVService.Range, { key: utf8('') }).catch(() => {});
  await client.unary(LeaseService.LeaseGrant, { ID: 7n, TTL: 60 });
  const { key } = await client.unary(LockService.Lock, { name: utf8('a'), lease: 7n });
  await client.unary(LockService.Unlock, { key });
  const watch = client.stream(WatchService.Watch);
  watch.send({ createRequest: { key: utf8('a') } });
  await watch.responses()[Symbol.asyncIterator]().next();
  serverSeries = rendered(await (await fetch(`${server.url}/metrics`)).text());
  const registry = new Registry();
  const metrics = holdfastMetrics(registry);
  locks = await connect(etcdBackend(kv), { observer: metrics.observer });
  findingMetrics(registry, locks);
  await runOnce(locks, 'billing');
  clientSeries = rendered(await registry.metrics());
});

afterAll(async () => {
  await locks.close();
  client.destroy();
  await server.close();
});

describe.each([
  ['the dashboard', expressionsOfDashboard()],
  ['the alert rules', expressionsOfAlerts()],
])('%s', (_, expressions) => {
  const byServer = (expression: string): boolean =>
    selectedSeries(expression).every(({ name }) => !CLIENT_METRICS.has(name));

  test('use only metrics that a server renders', () => {
    const own = expressions.filter(byServer);
    expect(own.length).toBeGreaterThan(8);
    expect(missing(own, serverSeries)).toEqual([]);
  });

  test('use only metrics that clients and guards render', () => {
    const elsewhere = expressions.filter((expression) => !byServer(expression));
    expect(elsewhere.length).toBeGreaterThan(1);
    expect(missing(elsewhere, clientSeries)).toEqual([]);
  });
});

test('the documentation lists every metric of servers, clients and guards', () => {
  const page = readFileSync(PAGE, 'utf8');
  const families = [...serverSeries.keys(), ...clientSeries.keys()].map((name) =>
    name.replace(/_seconds_(?:bucket|sum|count)$/, '_seconds'),
  );
  expect([...new Set(families)].filter((name) => !page.includes(`\`${name}`))).toEqual([]);
});

test('control: a missing metric and a missing label are reported', () => {
  const faults = missing(
    ['rate(holdfast_gone_total[5m]) > 1', 'sum(holdfast_leases{lock="a"})', 'holdfast_leases'],
    serverSeries,
  );
  expect(faults).toEqual([
    'holdfast_gone_total is not rendered',
    'holdfast_leases has no label lock',
  ]);
});

test.skipIf(!installed('promtool'))('promtool accepts the rules (needs promtool)', () => {
  const { status, stdout, stderr } = spawnSync('promtool', ['check', 'rules', ALERTS]);
  expect(`${stdout}${stderr}`).toMatch(/SUCCESS: 19 rules found/);
  expect(status).toBe(0);
});

test.skipIf(!installed('promtool'))('promtool accepts the metrics (needs promtool)', async () => {
  const input = await (await fetch(`${server.url}/metrics`)).text();
  const { stdout, stderr } = spawnSync('promtool', ['check', 'metrics'], { input });
  // Its linter objects to some names that must stay compatible with etcd.
  const faults = `${stdout}${stderr}`.split('\n').filter((line) => /pars|error/i.test(line));
  expect(faults).toEqual([]);
});
