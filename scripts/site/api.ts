/** Trims TypeDoc's generated pages and names each one after its import path. */
import { readFileSync } from 'node:fs';
import { listEntryPoints } from '../reference.ts';

export interface ApiPage {
  /** The entry point's source file. The site redirects links to that file to this page. */
  readonly source: string;
  readonly route: string;
  readonly text: string;
}

const EXPERIMENTAL_NOTICE =
  '\n\n> **Experimental:** this [may change](/stability.md) in a minor release.';

/** These sections only repeat the signature above them. */
const REPEATED =
  /(?:^#{4,6} (?:Type Parameters|Parameters|Returns)\n\n(?:(?:[|`[(\\]|readonly | \\\|).*\n(?:.+\n)*\n?)?)+/gm;
/** TypeDoc invents an empty constructor where the real one is internal, and lists accessors that only a type refers to. */
const NOT_CALLABLE =
  /^#### Constructors\n\n.*\n\n```ts\nnew .*\(\):[\s\S]*?(?=^#{2,4} )|^## Accessors\n[\s\S]*?(?=^## )/gm;
const ORIGINS = /^#{4,6} (?:Inherited from|Overrides|Implementation of)\n\n(?:.+\n)+/gm;

export function readApiPages(): ApiPage[] {
  const modules = listEntryPoints().map((entry) => ({
    ...entry,
    from: `${entry.types.replace(/^packages\/|(\/index)?\.d\.ts$/g, '').replaceAll('/', '.')}.md`,
    route: `reference/api/${entry.name.replace(/@?holdfast\//, '').replaceAll('/', '-')}.md`,
  }));
  const toLink = (file: string): string => `/${modules.find(({ from }) => from === file)?.route}`;
  return modules.map(({ name, about, isStable, source, from, route }) => {
    const notice = isStable ? '' : EXPERIMENTAL_NOTICE;
    const text = shorten(readFileSync(`site/.cache/api/${from}`, 'utf8'))
      .replace(/^# .*/, `# ${name} {:#entry-point:}\n\n${about}.${notice}`)
      .replaceAll('**`Beta`**', isStable ? '**Experimental.**' : '')
      .replace(/(?<=\]\()[\w.-]+\.md/g, toLink);
    return { source, route, text: markUnexported(text, readFileSync(source, 'utf8')) };
  });
}

/** Labels types that appear in signatures but aren't exported, so that readers don't try to import them. */
function markUnexported(page: string, source: string): string {
  return page.replace(/^### ([\w\\]+).*/gm, (heading, name: string) => {
    const exported = new RegExp(`^export (\\w+ )*(\\{[^}]*\\b)?${name}\\b`, 'm');
    return exported.test(source) ? heading : `${heading}\n\n*Not exported from this module.*`;
  });
}

function shorten(page: string): string {
  return page
    .replace(NOT_CALLABLE, '')
    .replace(/\[(`\w+`)\]\([\w.-]*#type-parameter-.*?\)/g, '$1')
    .replace(REPEATED, (sections) => {
      if (sections.includes('| Description |')) return sections.replace(/^#+ (.*)/gm, '**$1**');
      const links = new Set(sections.match(/\[`\w+`\]\(.*?\)/g));
      return links.size > 0 ? `See ${[...links].join(', ')}.\n\n` : '';
    })
    .replace(ORIGINS, '')
    .replace(
      /^#{4,6} (Extends|Extended by|Implements)\n\n((?:- .*\n)+)/gm,
      (_, word, list) => `${word} ${list.slice(2, -1).replaceAll('\n- ', ', ')}.\n`,
    )
    .replace(
      /^(#{4,6} ((Call|Get) Signature|Properties|Methods|Accessors|Constructors|Type Literal)|\*\*\*)\n\n/gm,
      '',
    )
    .replace(/^##### /gm, '#### ')
    .replace(/ \{(#.+)\}$/gm, ' {:$1:}')
    .replace(/\| - \|$/gm, '| |')
    .replaceAll(' | \\| ', ' | ');
}
