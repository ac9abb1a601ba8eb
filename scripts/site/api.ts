/**
 * Turns TypeDoc's output into the API pages. Each entry point has a page with its functions and a
 * list of its types, and each class, interface, and type alias has its own page.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { listEntryPoints } from '../reference.ts';

export interface ApiPage {
  /** An entry point's source file. The site redirects links to that file to this page. */
  readonly source?: string;
  readonly route: string;
  readonly text: string;
}

interface Generated {
  readonly name: string;
  /** The name of TypeDoc's file. */
  readonly file: string;
  readonly route: string;
}

interface Module extends Generated {
  readonly about: string;
  readonly isStable: boolean;
  readonly source: string;
  readonly code: string;
}

const FOLDER = 'site/.cache/api';
const TYPE_FILE = /\.(?:Class|Interface|TypeAlias)\.(\w+)\.md$/;
const EXPERIMENTAL_NOTICE =
  '\n\n> **Experimental:** this [may change](/stability.md) in a minor release.';

/** These sections only repeat the signature above them. */
const REPEATED =
  /(?:^#{2,6} (?:Type Parameters|Parameters|Returns)\n\n(?:(?:[|`[(\\]|readonly | \\\|).*\n(?:.+\n)*\n?)?)+/gm;
/** TypeDoc invents an empty constructor where the real one is internal. */
const NOT_CALLABLE = /^## Constructors\n\n.*\n\n```ts\nnew .*\(\):.*\n(?:(?!## ).*\n)*/gm;
/** TypeDoc's lists include types that aren't exported, and accessors that only a type refers to. */
const MEMBER_LISTS = /^## (?:Classes|Interfaces|Type Aliases|Accessors)\n(?:(?!## ).*\n)*/gm;
const REEXPORTED_TYPE = /^### .*\n\nRe-exports .*\.(?:Class|Interface|TypeAlias)\..*\n+/gm;
const MEMBER = /^### ([\w\\]+).*\n(?:(?!#{2,3} ).*\n)*/gm;
const EMPTY_SECTION = /^## \w+\n+(?!\n|### )/gm;
const ORIGINS = /^#{4,6} (?:Inherited from|Overrides|Implementation of)\n\n(?:.+\n)+/gm;

export function toTypeRoute(name: string): string {
  return `reference/api/types/${name}.md`;
}

export function readApiPages(): ApiPage[] {
  const modules = listEntryPoints().map((entry) => ({
    ...entry,
    code: readFileSync(entry.source, 'utf8'),
    file: `${entry.types.replace(/^packages\/|(\/index)?\.d\.ts$/g, '').replaceAll('/', '.')}.md`,
    route: `reference/api/${entry.name.replace(/@?holdfast\//, '').replaceAll('/', '-')}.md`,
  }));
  const types = listTypes();
  const routes = new Map([...modules, ...types].map(({ file, route }) => [file, `/${route}`]));
  return [
    ...modules.map((module) => describeModule(module, types)),
    ...types.map((type) => describeType(type, modules)),
  ].map((page) => ({
    ...page,
    text: page.text
      .replaceAll('**`Beta`**', page.text.includes(EXPERIMENTAL_NOTICE) ? '' : '**Experimental.**')
      .replace(/(?<=\]\()[\w.-]+\.md/g, (file) => routes.get(file) ?? file),
  }));
}

function listTypes(): Generated[] {
  const types = new Map<string, Generated>();
  for (const file of readdirSync(FOLDER)) {
    const name = TYPE_FILE.exec(file)?.[1];
    if (!name) continue;
    if (types.has(name)) throw new Error(`Two types in the API are named ${name}. Rename one.`);
    types.set(name, { name, file, route: toTypeRoute(name) });
  }
  return [...types.values()].sort((one, other) => one.name.localeCompare(other.name));
}

function describeModule(module: Module, types: readonly Generated[]): ApiPage {
  const { name, about, isStable, source, route } = module;
  const heading = `# ${name} {:#entry-point:}\n\n${about}.${isStable ? '' : EXPERIMENTAL_NOTICE}`;
  const text = readShortened(module)
    .replace(/^# .*/, heading)
    .replace(MEMBER_LISTS, '')
    .replace(REEXPORTED_TYPE, '')
    .replace(MEMBER, (section, member: string) => (isExported(module, member) ? section : ''))
    .replace(EMPTY_SECTION, '');
  const items = types
    .filter((type) => isExported(module, type.name))
    .map((type) => `- [${type.name}](${type.file})\n`);
  const list = items.length > 0 ? `\n## Classes and types\n\n${items.join('')}` : '';
  return { source, route, text: text + list };
}

/** Says where to import a type from, or that it only appears in other signatures. */
function describeType(type: Generated, modules: readonly Module[]): ApiPage {
  const exporters = modules.filter((module) => isExported(module, type.name));
  const links = exporters.map(({ name, file }) => `[\`${name}\`](${file})`);
  const isExperimental = links.length > 0 && !exporters.some(({ isStable }) => isStable);
  const origin =
    links.length > 0
      ? `is exported from ${new Intl.ListFormat('en-US').format(links)}`
      : "appears in other signatures, but you can't import it";
  const text = readShortened(type).replace(
    /^# (.+?): .*/,
    (_, kind: string) =>
      `# ${type.name} {:#type:}\n\nThis ${kind.toLowerCase()} ${origin}.${isExperimental ? EXPERIMENTAL_NOTICE : ''}`,
  );
  return { route: type.route, text };
}

function isExported({ code }: Module, name: string): boolean {
  return new RegExp(`^export (\\w+ )*(\\{[^}]*\\b)?${name}\\b`, 'm').test(code);
}

function readShortened({ file }: Generated): string {
  return readFileSync(`${FOLDER}/${file}`, 'utf8')
    .replace(NOT_CALLABLE, '')
    .replace(/\[(`\w+`)\]\([\w.-]*#type-parameter-.*?\)/g, '$1')
    .replace(REPEATED, (sections) => {
      if (sections.includes('| Description |')) return sections.replace(/^#+ (.*)/gm, '**$1**');
      const links = new Set(sections.match(/\[`\w+`\]\(.*?\)/g));
      return links.size > 0 ? `See ${[...links].join(', ')}.\n\n` : '';
    })
    .replace(ORIGINS, '')
    .replace(
      /^## (Extends|Extended by|Implements)\n\n((?:- .*\n)+)/gm,
      (_, word, list) => `${word} ${list.slice(2, -1).replaceAll('\n- ', ', ')}.\n`,
    )
    .replace(/^(#{2,6} ((Call|Get) Signature|Type Literal)|\*\*\*)\n\n/gm, '')
    .replace(/^#{3,5} (Examples?)$/gm, '#### $1')
    .replace(/ \{(#.+)\}$/gm, ' {:$1:}')
    .replace(/\| - \|$/gm, '| |')
    .replaceAll(' | \\| ', ' | ');
}
