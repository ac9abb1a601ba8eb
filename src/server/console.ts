/**
 * Serves the static files of the web console. They hold no data: the console reads everything from
 * the JSON gateway, with the permissions of the user who is logged in.
 */
import { readFile } from 'node:fs/promises';
import { type Page, page } from './http/exchange.ts';

const FILES: Readonly<Record<string, readonly [file: string, type: string]>> = {
  '/console/': ['index.html', 'text/html; charset=utf-8'],
  '/console/console.js': ['console.js', 'text/javascript; charset=utf-8'],
  '/console/console.css': ['console.css', 'text/css; charset=utf-8'],
  '/console/icon.svg': ['icon.svg', 'image/svg+xml'],
  '/console/lab/': ['lab/index.html', 'text/html; charset=utf-8'],
  '/console/lab/lab.js': ['lab/lab.js', 'text/javascript; charset=utf-8'],
  '/console/lab/worker.js': ['lab/worker.js', 'text/javascript; charset=utf-8'],
  '/console/lab/lab.css': ['lab/lab.css', 'text/css; charset=utf-8'],
  '/console/lab/icon.svg': ['icon.svg', 'image/svg+xml'],
};

/** Other sites cannot frame the console, and it loads nothing from other origins. */
const SECURITY_HEADERS = {
  'content-security-policy':
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
  'cache-control': 'no-cache',
  'referrer-policy': 'no-referrer',
  'x-content-type-options': 'nosniff',
};

const pages = new Map<string, Page>();

export const consolePages: readonly (readonly [path: string, make: () => Promise<Page> | Page])[] =
  [
    ['/', () => redirect('/console/')],
    ['/console', () => redirect('/console/')],
    ['/console/lab', () => redirect('/console/lab/')],
    ...Object.entries(FILES).map(
      ([path, [file, type]]) => [path, () => pages.get(file) ?? readPage(file, type)] as const,
    ),
  ];

function redirect(location: string): Page {
  const fields = { location, 'content-type': 'text/plain' };
  return { status: 302, fields, body: `this page is at ${location}\n` };
}

async function readPage(file: string, type: string): Promise<Page> {
  try {
    // This file and its build in `dist/parts/` must be equally deep, so that the path works from both. A CommonJS
    // bundle has no `import.meta.url`, and so no console.
    const body = await readFile(new URL(`../../dist/console/${file}`, import.meta.url), 'utf8');
    const read = { status: 200, fields: { ...SECURITY_HEADERS, 'content-type': type }, body };
    pages.set(file, read);
    return read;
  } catch {
    return page(404, 'text/plain', 'the console is not built: run `npm run build`\n');
  }
}
