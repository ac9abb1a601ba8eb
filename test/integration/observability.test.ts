/** Checks that the dashboard and the alert rules use only metrics and labels that exist. */

import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { Registry } from 'prom-client';
import { beforeAll, expect, test } from 'vitest';
import { runOnce } from '#support/schedules.ts';
import { installed } from '#support/servers/daemon.ts';
import { connect } from '../../packages/holdfast/src/client/client.ts';
import {
  findingMetrics,
  holdfastMetrics,
} from '../../packages/holdfast/src/integrations/metrics.ts';

const DASHBOARD = 'docs/observability/dashboard.json';
const ALERTS = 'docs/observability/alerts.yml';
const PAGE = 'docs/reference/metrics.md';

/** Labels that Prometheus adds to every series. */
const TARGET_LABELS = new Set(['job', 'instance']);

/** Maps each series name to the names of its labels. */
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

/** Includes other programs' prefixes, so that using one of their metrics fails the test. */
const PREFIXES = '(?:holdfast|etcd|grpc|process|nodejs)';

/** Returns the series in an expression, each with the labels that select it. */
function selectedSeries(expression: string): SelectedSeries[] {
  const found = expression.matchAll(new RegExp(`\\b(${PREFIXES}_[a-z0-9_]+)(\\{[^}]*\\})?`, 'g'));
  return [...found].map(([, name, selector = '']) => ({
    name: name!,
    labels: [...selector.matchAll(/([a-z_]+)(?:=~|!~|!=|=)"/g)].map((match) => match[1]!),
  }));
}

function missing(expressions: readonly string[], series: Rendered): string[] {
  return expressions.flatMap(selectedSeries).flatMap(({ name, labels }) => {
    const known = series.get(name);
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

let metricsPage: string;
let series: Rendered;

beforeAll(async () => {
  const registry = new Registry();
  await using locks = await connect('memory:', { observer: holdfastMetrics(registry).observer });
  findingMetrics(registry, locks);
  await runOnce(locks, 'billing');
  metricsPage = await registry.metrics();
  series = rendered(metricsPage);
});

test.each([
  ['the dashboard', expressionsOfDashboard()],
  ['the alert rules', expressionsOfAlerts()],
])('every metric in %s is one that clients or guards report', (_, expressions) => {
  expect(expressions.flatMap(selectedSeries).length).toBeGreaterThan(8);
  expect(missing(expressions, series)).toEqual([]);
});

test('the documentation lists every metric', () => {
  const page = readFileSync(PAGE, 'utf8');
  const families = [...series.keys()].map((name) =>
    name.replace(/_seconds_(?:bucket|sum|count)$/, '_seconds'),
  );
  expect([...new Set(families)].filter((name) => !page.includes(`\`${name}`))).toEqual([]);
});

test('control: a missing metric and a missing label are reported', () => {
  const faults = missing(
    ['rate(holdfast_gone_total[5m]) > 1', 'sum(holdfast_waiters{lock="a"})', 'holdfast_waiters'],
    series,
  );
  expect(faults).toEqual([
    'holdfast_gone_total is not rendered',
    'holdfast_waiters has no label lock',
  ]);
});

test.skipIf(!installed('promtool'))('promtool accepts the rules (needs promtool)', () => {
  const { status, stdout, stderr } = spawnSync('promtool', ['check', 'rules', ALERTS]);
  expect(`${stdout}${stderr}`).toMatch(/SUCCESS: 10 rules found/);
  expect(status).toBe(0);
});

test.skipIf(!installed('promtool'))('promtool accepts the metrics (needs promtool)', () => {
  const { status, stdout, stderr } = spawnSync('promtool', ['check', 'metrics'], {
    input: metricsPage,
  });
  expect({ status, output: `${stdout}${stderr}` }).toEqual({ status: 0, output: '' });
});
