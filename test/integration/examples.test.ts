/** Runs examples in this process. `first-minute.test.ts` runs one with `npm run example`. */
import { readFileSync } from 'node:fs';
import { describe, expect, test } from 'vitest';
import type { Report, Story } from '../../scripts/experiment.ts';
import { locate } from '../../scripts/packages.mjs';
import { load, names } from '../../scripts/runner.ts';
import { runExperiment } from '../support/run-experiment.ts';
import { installed } from '../support/servers/daemon.ts';

/** Runs an example as `npm run example` does: from a bundle, which it starts again for its workers. */
async function outcome(name: string): Promise<Report> {
  return (await runExperiment(await load('example', name))).report;
}

describe('an example succeeds with the guard and fails without', () => {
  test('two clients and a storage: no update is lost', async () => {
    const { ok, results, control } = await outcome('storage-and-the-paused-client');
    expect({ ok, results }).toEqual({
      ok: true,
      results: { 'updates lost': 0, 'late writes refused': 1 },
    });
    expect(control).toEqual({ 'updates lost': 1, 'late writes refused': 0 });
  }, 120_000);

  test('a former leader writes once more: no confirmed order is lost', async () => {
    expect(await outcome('single-leader-writes')).toEqual({
      ok: true,
      results: { 'confirmed orders lost': 0, 'late writes refused': 1 },
      control: { 'confirmed orders lost': 1, 'late writes refused': 0 },
    });
  }, 120_000);

  test('an engine lies to a validator: no height is signed twice', async () => {
    expect(await outcome('validator')).toEqual({
      ok: true,
      results: { 'signed heights': '1 2', 'double signatures': 0 },
      control: { 'signed heights': '1 1 2', 'double signatures': 1 },
    });
  }, 120_000);

  test('two gates and lost answers: each ticket lets one person in', async () => {
    const { ok, results, control } = await outcome('ticket-gates');
    expect({ ok, results }).toEqual({
      ok: true,
      results: {
        'persons let in': '24',
        'tickets that let two in': 0,
        'tickets that let no one in': 0,
      },
    });
    expect(control['tickets that let two in']).toBeGreaterThan(0);
    expect(control['tickets that let no one in']).toBeGreaterThan(0);
  }, 120_000);

  test('a printer and a charging pad in a network partition: late commands are refused', async () => {
    const { ok, results, control } = await outcome('printer-and-charging-pad');
    expect({ ok, watts: results['watts into the phone'] }).toEqual({ ok: true, watts: 15 });
    expect(control['watts into the phone']).toBe(3_000);
  }, 120_000);

  test('two machines that are offline for a week: modules, keys, seats and a leader', async () => {
    const { ok, results, control } = await outcome('offline-machines');
    expect({ ok, results }).toEqual({
      ok: true,
      results: {
        modules: 3,
        'SSH keys of people who left': 0,
        'seats sold twice': 0,
        leaders: 1,
      },
    });
    expect(control['seats sold twice']).toBe(6);
  }, 120_000);

  test('sign-up at three servers in a network partition: each name has one owner', async () => {
    const { ok, results, control } = await outcome('unique-user-name');
    expect({ ok, several: results['names with several owners'] }).toEqual({ ok: true, several: 0 });
    expect(control['names with several owners']).toBe(2);
  }, 120_000);

  test.skipIf(!installed('etcd'))(
    'lock servers that fail in the middle of a grant: the files keep the newest report',
    async () => {
      const { ok, results } = await outcome('file-lock-service');
      const right = { 'claims of one request': 1, 'the report in the end': 'cleo' };
      expect({ ok, results }).toEqual({ ok: true, results: right });
    },
    120_000,
  );

  test('a laptop that sleeps during a release: the release stays whole', async () => {
    const { ok, results, control } = await outcome('artifact-publishing');
    expect({ ok, mixed: results['releases mixed'] }).toEqual({ ok: true, mixed: 1 });
    expect(control['releases mixed']).toBe(2);
  }, 120_000);
});

/** Runs an example that starts no workers from its source, because a bundle would take longer. */
async function outcomeHere(name: string): Promise<Report> {
  const { story } = (await import(`../../examples/${name}.ts`)) as { readonly story: Story };
  return (await runExperiment(story)).report;
}

test.each([
  ['monthly-billing', { 'bills too many': 0, 'customers without a bill': 0 }],
  [
    'lying-file-server',
    { 'a wrong content': 'caught', 'a hidden file': 'caught', 'an old state': 'caught' },
  ],
  ['shared-login', { 'still logged in': true }],
  ['bot-deployment', { 'messages answered': 3, 'messages answered twice': 0 }],
])(
  '%s: nothing is lost with the guard, and something without',
  async (name, results) => {
    expect(await outcomeHere(name)).toMatchObject({ ok: true, results });
  },
  120_000,
);

test.skipIf(!locate('initdb'))(
  'a migration that is rolled back: the services agree',
  async () => {
    const results = { orders: 'euros', billing: 'euros' };
    const control = { orders: 'euros', billing: 'cents' };
    expect(await outcomeHere('rolled-back-migration')).toEqual({ ok: true, results, control });
  },
  120_000,
);

test('every example is listed in examples/README.md', async () => {
  const text = readFileSync('examples/README.md', 'utf8');
  const missing = (await names('example')).filter((name) => !text.includes(`(${name}.ts)`));
  expect(missing).toEqual([]);
});
