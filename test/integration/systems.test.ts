/** Checks that docs/systems.md lists every required system, and that its commands and labels are true. */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { CATALOG } from '../../packages/simulator/src/catalog.ts';
import { SCENARIOS } from '../../packages/simulator/src/scenarios/index.ts';
import { load, names } from '../../scripts/catalog.ts';
import { findBlocks } from '../../scripts/markdown.ts';
import type { ExampleStory } from '../experiments/as-documented/examples/support/story.ts';

const REQUIRED = [
  'The paused client',
  'Unique usernames',
  'Single-leader writes',
  'Seat booking',
  'Ticket gates',
  "A game's unique item",
  'Exactly-once cron',
  'Distributed builds',
  'CDN purges',
  'Schema migrations',
  'CRDTs',
  'Majority-quorum lock service',
  'File-lock service with failover',
  'Isolated tenants',
  'Device multiplexer',
  'Shared printer',
  'Charging robots',
  'Traffic lights',
  'Router pair with a witness',
  'Streetlights',
  'Mars rovers',
  'AR headsets',
  'Mobile ad hoc networks (MANET)',
  'Head-of-line blocking',
  'Byzantine admission control',
  'Byzantine file metadata (Merkle proofs)',
  'Threshold signatures',
  'etcd-style coordination service',
  'Linearizable compare-and-set',
  'Total ordering',
  'Failure detection',
  'Change notification',
  'Raft log replication',
  'Raft leader election',
  'Paxos-style leases (PaxosLease)',
  'Bully',
  'Chang–Roberts',
  'Central coordinator',
  "Lamport's mutual exclusion",
  'Ricart–Agrawala',
  'Maekawa',
  'Suzuki–Kasami',
  'Raymond',
  'Token ring',
];

const PAGE = readFileSync('docs/systems.md', 'utf8');
const listCommands = (text: string): string[] =>
  findBlocks(text).flatMap(({ code }) => code.trim().split('\n'));
const COMMANDS = [...new Set(listCommands(PAGE))];

/**
 * The sections that start with a label. A section without its own command uses the one in its
 * chapter's introduction.
 */
const ENTRIES = PAGE.split(/^(?=## )/m).flatMap((chapter) => {
  const sections = chapter.split(/^(?=### )/m);
  return sections.flatMap((text) => {
    const [, title, label] = /^##+ (.*)\n\n\*\*(.+?)\.\*\*/.exec(text) ?? [];
    const commands = listCommands(text.includes('```') ? text : sections[0]!);
    return title && label ? [{ title, label, commands }] : [];
  });
});

async function exists(command: string): Promise<boolean> {
  const [, script, rest = ''] = /^npm (start|run \w+) -- (.+)$/.exec(command) ?? [];
  if (script === 'run example') {
    // `prove examples` runs every story that isn't standalone.
    if (!names('example').includes(rest)) return false;
    return !((await load('example', rest)) as ExampleStory).isStandalone;
  }
  if (script === 'run prove') return names('prove').includes(rest);
  // The simulator's own tests run the scenarios, which takes too long to repeat here.
  return script === 'start' && SCENARIOS.some(({ name }) => rest === `simulator run ${name}`);
}

test('the page has a labeled entry for every required system, feature, and algorithm', () => {
  expect(ENTRIES.map(({ title }) => title)).toEqual(expect.arrayContaining(REQUIRED));
});

test('the opening table has each system, with the first label and command from its entry', () => {
  const rows = PAGE.matchAll(/^\| \[.+?\]\(#(.+?)\) \| .+? \| (\w+) \| `(.+?)` \|$/gm);
  // The entries after this one are its features, and then the algorithms.
  const last = ENTRIES.findIndex(({ title }) => title === 'etcd-style coordination service');
  expect([...rows].map((row) => row.slice(1))).toEqual(
    ENTRIES.slice(0, last + 1).map(({ title, label, commands }) => [
      title
        .toLowerCase()
        .replaceAll(/[^\w -]/g, '')
        .replaceAll(' ', '-'),
      label.split(' ')[0],
      commands[0],
    ]),
  );
});

test.each(COMMANDS)('`%s` exists', async (command) => {
  expect(await exists(command)).toBe(true);
});

test.each([
  'npm run example -- gone',
  'npm run example -- fedify-queue',
  'npm run gone -- seats',
  'npm run prove -- gone',
  'npm start -- simulator run gone',
])('control: `%s` is reported', async (command) => {
  expect(await exists(command)).toBe(false);
});

test.each(ENTRIES)('the label of $title matches its commands', ({ label, commands }) => {
  expect(label).toMatch(/^((Real|Delegated)( and simulated)?|Real and delegated|Simulated)$/);
  expect({
    hasExample: commands.some((command) => command.startsWith('npm run example')),
    hasSimulation: commands.some((command) => command.includes('simulator')),
  }).toEqual({ hasExample: label !== 'Simulated', hasSimulation: /simulated/i.test(label) });
});

test.each(ENTRIES.filter(({ label }) => /delegated/i.test(label)))(
  'the example for $title runs on etcd, as its label says',
  async ({ commands }) => {
    const name = commands
      .find((command) => command.includes('example'))!
      .split(' ')
      .at(-1)!;
    const story = (await load('example', name)) as ExampleStory;
    const needs = [
      ...Object.keys(story.needs ?? {}),
      ...(story.parts ?? []).map((part) => part.requires),
    ];
    expect(needs).toContain('etcd');
  },
);

test('the page has every scenario and algorithm in the simulator', () => {
  const commands = SCENARIOS.map(({ name }) => `npm start -- simulator run ${name}`);
  expect(COMMANDS).toEqual(expect.arrayContaining(commands));
  // Variants, such as "Raymond, star", share an entry.
  const algorithms = CATALOG.map(({ name }) => name.split(/,| with /)[0]!.toLowerCase());
  expect(algorithms.filter((name) => !PAGE.toLowerCase().includes(name))).toEqual([]);
});
