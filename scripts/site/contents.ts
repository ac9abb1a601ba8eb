/** The table of contents: the sidebar for people, and `llms.txt` for language models. */
import { readFileSync } from 'node:fs';

type Pages = ReadonlyMap<string, string>;

interface Section {
  readonly text: string;
  readonly collapsed: boolean;
  readonly items: readonly { readonly text: string; readonly link: string }[];
}

/** The short path for a service. The sidebar shows these labels instead of the titles. */
const SERVICE_PATH: Readonly<Record<string, string>> = {
  'guides/database': '1. Locks',
  'guides/jobs': '2. Jobs',
  'guides/effects': '3. Effects',
  'production/service': '4. Deployment',
};

/** `folder/` stands for the pages of a folder that are not named, so a new page appears by itself. */
const SECTIONS: Readonly<Record<string, readonly string[]>> = {
  'Build a service': Object.keys(SERVICE_PATH),
  Tutorials: inFolder('start', 'one-machine postgres redis kubernetes'),
  Understand: [
    'guides/why-fencing',
    'systems',
    'guides/do-you-need-this',
    'guarantees',
    'stability',
    'benchmarks',
    'simulator',
  ],
  Coordinate: inFolder('guides', 'locks schedules delays-and-ordering leader limits queues'),
  'Other stores': inFolder('guides', 'mysql sqlite mongodb files redis'),
  Tools: inFolder('guides', 'frameworks testing console command-line'),
  Production: [
    ...inFolder('production', 'backends platforms permissions poolers shutdown monitoring'),
    'production/',
  ],
  'Coming from': ['from/redlock', 'from/'],
  // A new guide begins as experimental, like its feature.
  Experimental: [...inFolder('guides', 'follow work-distribution'), 'guides/'],
  Examples: ['examples/index', 'examples/'],
  Reference: ['reference/api/index', 'reference/commands', 'reference/errors', 'reference/'],
  API: ['reference/api/'],
  Project: [...inFolder('project', 'changelog security architecture contributing'), 'adr/index'],
};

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
    collapsed: index > 0,
    items: names
      .flatMap(expand)
      .filter((route) => unlisted.delete(route))
      .map((route) => ({
        text: SERVICE_PATH[route.replace(/\.md$/, '')] ?? findTitle(pages.get(route)!),
        link: `/${route}`,
      })),
  }));
}

/** Returns the index, the guides in one file, and the Markdown of each page. */
export function makeLlmsFiles(pages: Pages, sections: readonly Section[]): Pages {
  const { description } = JSON.parse(readFileSync('packages/holdfast/package.json', 'utf8'));
  const index = [
    '# Holdfast',
    `> ${description}.`,
    'For Node.js. A lock alone cannot stop a paused holder: use `withLock` of a guard, and write only through its handle.',
    '[llms-full.txt](/llms-full.txt) has all tutorials and guides in one file.',
    ...sections.flatMap(({ text, items }) => [
      `## ${text}`,
      items.map((item) => `- [${item.text}](${item.link})`).join('\n'),
    ]),
  ];
  const guides = sections
    .flatMap(({ items }) => items.map(({ link }) => link.slice(1)))
    .filter((route) =>
      /^(start|guides|from|production|guarantees|stability|systems)\b/.test(route),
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
