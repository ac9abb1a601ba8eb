/**
 * Collects the site's pages. The docs link to relative repository paths so that they work on a Git
 * host. Each linked file is given a route on the site, and the link is rewritten to point there.
 */
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { posix } from 'node:path';
import { listFiles, listPages, toCodeGroups, toSlug } from '../markdown.ts';
import { type ApiPage, toTypeRoute } from './api.ts';

export interface Site {
  /** Route → Markdown. */
  readonly pages: Map<string, string>;
  /** Route → the file that is served unchanged. */
  readonly assets: Map<string, string>;
}

const CODE_OR_LINK = /```[\s\S]*?```|`[^`]*`|(?<=\]\(|^\[[^\]]+\]: )(?![a-z]+:)([^)\s#]+)/gm;
/** If a link to a source file is labeled with a type's name, it leads to that type's API page instead. */
const TYPE_LINK = /\[`(\w+)`\]\(\/files\/packages\/.*?\)/g;
const IMAGE = /\.(png|svg|gif)$/;
const LANGUAGES: Readonly<Record<string, string>> = {
  ...Object.fromEntries(['ts', 'js', 'json', 'yaml', 'sql', 'sh', 'html'].map((end) => [end, end])),
  mjs: 'js',
  yml: 'yaml',
  service: 'ini',
};

export function collectPages(api: readonly ApiPage[]): Site {
  const pages = new Map(api.map(({ route, text }) => [route, text]));
  const assets = new Map<string, string>();
  const reached = new Set(listPages());
  const place = (path: string): string => {
    const generated = api.find(({ source }) => source === path);
    if (generated) return generated.route;
    if (existsSync(`${path}/README.md`)) return place(posix.join(path, 'README.md'));
    // The link checker reports missing files after the build.
    if (!existsSync(path)) return path;
    const route = toRoute(path);
    if (route.endsWith('.md')) reached.add(path);
    else assets.set(route, path);
    return route;
  };
  const linkToType = (link: string, name: string): string =>
    pages.has(toTypeRoute(name)) ? `[\`${name}\`](/${toTypeRoute(name)})` : link;
  for (const path of reached) {
    const text = toMarkdown(path).replace(CODE_OR_LINK, (code, link?: string) =>
      link ? `/${place(posix.join(posix.dirname(path), link, '.'))}` : code,
    );
    pages.set(toRoute(path), text.replace(TYPE_LINK, linkToType));
  }
  return { pages, assets };
}

function toRoute(path: string): string {
  const page = path.replace(/README\.md$/, 'index.md').toLowerCase();
  if (path.endsWith('.md'))
    return /^(docs|examples)\//.test(path) ? page.replace(/^docs\//, '') : `project/${page}`;
  const file = `files/${path}`.replaceAll('/.', '/_');
  if (IMAGE.test(path)) return file;
  const isShown = statSync(path).isDirectory() || /^(deploy|docs)\//.test(path);
  return isShown ? `${file.replaceAll('.', '-')}.md` : `${file}.txt`;
}

function toMarkdown(path: string): string {
  if (statSync(path).isDirectory()) {
    const items = readdirSync(path).map((name) => `- [${name}](${posix.basename(path)}/${name})`);
    return `# ${path}\n\n${items.join('\n')}\n`;
  }
  if (!path.endsWith('.md')) return `# ${path}\n\n${toBlock(path)}`;
  const text = toCodeGroups(readFileSync(path, 'utf8'));
  return /^examples\/.+\/README/.test(path) ? appendCode(text, posix.dirname(path)) : text;
}

/** An example's page shows all of its files. */
function appendCode(readme: string, folder: string): string {
  const files = listFiles(folder).filter(
    (path) => findLanguage(path) && !path.endsWith('-lock.json'),
  );
  return files.reduce((text, path) => {
    const name = posix.relative(folder, path);
    const linked = text.replaceAll(`](${name})`, `](#${toSlug(name)})`);
    return `${linked}\n## ${name}\n\n${toBlock(path)}`;
  }, readme);
}

function toBlock(path: string): string {
  return `\`\`\`${findLanguage(path) ?? 'text'}\n${readFileSync(path, 'utf8').trimEnd()}\n\`\`\`\n`;
}

function findLanguage(path: string): string | undefined {
  return LANGUAGES[path.split(/[./]/).at(-1)!];
}
