/**
 * Checks the built site for broken links. VitePress doesn't check anchors, static files, or
 * navigation links.
 */
import { readFileSync } from 'node:fs';
import { listFiles } from '../markdown.ts';

/**
 * Files keyed by their path on the site. Contents are only included for files with links to check.
 */
export function readBuiltFiles(folder: string): Map<string, string> {
  const read = (path: string): string =>
    /\.html$|\/llms\.txt$/.test(path) ? readFileSync(path, 'utf8') : '';
  return new Map(listFiles(folder).map((path) => [path.slice(folder.length), read(path)]));
}

export function findDeadLinks(files: ReadonlyMap<string, string>): string[] {
  const isAlive = ({ protocol, pathname, hash }: URL): boolean => {
    if (protocol !== 'file:') return true;
    const text = files.get(decodeURIComponent(pathname).replace(/\/$/, '/index.html'));
    // Ignore fragments such as `#/run`, which are simulator routes rather than anchors.
    const id = decodeURIComponent(hash.replace(/^#(\/.*)?/, ''));
    return text !== undefined && (id === '' || text.includes(` id="${id}"`));
  };
  return [...files].flatMap(([path, text]) => {
    const pattern = path.endsWith('.html') ? /<\w[^<>]* (?:href|src)="([^"]*)"/g : /\]\((.*?)\)/g;
    return [...new Set([...text.matchAll(pattern)].map((match) => match[1]!))]
      .filter((link) => !isAlive(new URL(link, `file://${path}`)))
      .map((link) => `${path} → ${link}`);
  });
}
