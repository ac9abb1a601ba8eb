/** The table of contents: the sidebar for people, and `llms.txt` for language models. */
import { readFileSync } from 'node:fs';

type Pages = ReadonlyMap<string, string>;

interface Section {
  readonly text: string;
  readonly collapsed: boolean;
  readonly items: readonly { readonly text: string; readonly link: string }[];
}

/** A name that ends in `/` matches the rest of that folder, so new pages appear automatically. */
const SECTIONS: Readonly<Record<string, readonly string[]>> = {
  'Getting started': [
    'start/postgres',
    ...inFolder('guides', 'setup why-fencing do-you-need-this'),
    'glossary',
  ],
  'Locks and leader election': inFolder('guides', 'database leader limits locks'),
  'Jobs and schedules': inFolder('guides', 'schedules jobs delays-and-ordering effects queues'),
  'Tools and integrations': inFolder(
    'guides',
    'frameworks ai-agents testing testing-faults console command-line',
  ),
  Production: [
    ...inFolder('production', 'service backends platforms permissions poolers shutdown'),
    ...inFolder('production', 'monitoring troubleshooting backups upgrades'),
    'production/',
  ],
  'Without a database': [
    'guides/without-a-database',
    ...inFolder('start', 'one-machine redis kubernetes'),
    ...inFolder('guides', 'work-distribution web-locks other-languages'),
  ],
  Databases: inFolder('guides', 'mysql sqlite mongodb redis redis-and-postgres migrations follow'),
  'Files, services, and devices': inFolder(
    'guides',
    'files object-stores http-services caches devices',
  ),
  'Shared state and CRDTs': inFolder('guides', 'coordination shared-state unique-names offline'),
  'Untrusted clients and servers': inFolder('guides', 'tenants witnesses threshold-signatures'),
  'Extending Holdfast': ['guides/'],
  'Migrating to Holdfast': ['comparison', 'from/redlock', 'from/'],
  'Guarantees and performance': ['guarantees', 'benchmarks', 'stability'],
  'Textbook systems': ['systems', 'simulator'],
  Examples: ['examples/index', 'examples/'],
  Reference: ['reference/api/index', 'reference/commands', 'reference/errors', 'reference/'],
  'Main types': inFolder(
    'reference/api/types',
    'Holdfast JobHandle Job LockClient Grant Election HoldfastError',
  ),
  Modules: ['reference/api/'],
  Project: [
    ...inFolder('project', 'changelog security architecture contributing style'),
    'adr/index',
  ],
};

/** The first sections cover the main features, so they start out expanded. */
const OPEN_SECTIONS = 3;

function inFolder(folder: string, names: string): string[] {
  return names.split(' ').map((name) => `${folder}/${name}`);
}

export function listSections(pages: Pages): Section[] {
  const unlisted = new Set(pages.keys());
  const expand = (name: string): string[] =>
    name.endsWith('/')
      ? [...unlisted].filter(
          (route) =>
            route.startsWith(name) && /^[^/]+(\/index\.md)?$/.test(route.slice(name.length)),
        )
      : [`${name}.md`];
  return Object.entries(SECTIONS).map(([text, names], index) => ({
    text,
    collapsed: index >= OPEN_SECTIONS,
    items: names
      .flatMap(expand)
      .filter((route) => unlisted.delete(route))
      .map((route) => ({ text: findTitle(pages.get(route)!), link: `/${route}` })),
  }));
}

/** Returns the index, the guides in one file, and the Markdown of each page. */
export function makeLlmsFiles(pages: Pages, sections: readonly Section[]): Pages {
  const { description } = JSON.parse(readFileSync('packages/holdfast/package.json', 'utf8'));
  const index = [
    '# Holdfast',
    `> ${description}`,
    "Holdfast is a Node.js library. A lock alone can't stop a paused holder from writing, so use a guard's `withLock`, and only write through the handle that your callback receives.",
    '[llms-full.txt](/llms-full.txt) has all tutorials and guides in one file.',
    ...sections.flatMap(({ text, items }) => [
      `## ${text}`,
      items.map((item) => `- [${item.text}](${item.link})`).join('\n'),
    ]),
  ];
  const guides = sections
    .flatMap(({ items }) => items.map(({ link }) => link.slice(1)))
    .filter((route) =>
      /^(start|guides|from|production|guarantees|stability|systems|comparison|glossary)\b/.test(
        route,
      ),
    );
  return new Map([
    ...pages,
    ['llms.txt', `${index.join('\n\n')}\n`],
    ['llms-full.txt', guides.map((route) => pages.get(route)).join('\n')],
  ]);
}

function findTitle(page: string): string {
  return (/^# (.*)/m.exec(page)?.[1] ?? '').replace(/`| \{:.*/g, '');
}
