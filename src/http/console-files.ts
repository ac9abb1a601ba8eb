/** The static files of the console. They hold no data. */
import { readFile } from 'node:fs/promises';

const FILES: Readonly<Record<string, readonly [file: string, type: string]>> = {
  '': ['index.html', 'text/html; charset=utf-8'],
  'console.js': ['console.js', 'text/javascript; charset=utf-8'],
  'console.css': ['console.css', 'text/css; charset=utf-8'],
  'icon.svg': ['icon.svg', 'image/svg+xml'],
  'lab/': ['lab/index.html', 'text/html; charset=utf-8'],
  'lab/lab.js': ['lab/lab.js', 'text/javascript; charset=utf-8'],
  'lab/worker.js': ['lab/worker.js', 'text/javascript; charset=utf-8'],
  'lab/lab.css': ['lab/lab.css', 'text/css; charset=utf-8'],
  'lab/icon.svg': ['icon.svg', 'image/svg+xml'],
};

const contents = new Map<string, string>();

/** `path` is relative to the console. */
export async function serveFile(path: string): Promise<Response> {
  if (!Object.hasOwn(FILES, path)) return new Response('404 page not found\n', { status: 404 });
  const [file, type] = FILES[path]!;
  try {
    // This file and its build in `dist/parts/` must be equally deep, so that the path works from both. A CommonJS
    // bundle has no `import.meta.url`, and so no console.
    const body =
      contents.get(file) ??
      (await readFile(new URL(`../../dist/console/${file}`, import.meta.url), 'utf8'));
    contents.set(file, body);
    return new Response(body, { headers: { 'content-type': type } });
  } catch {
    return new Response('the console is not built: run `npm run build`\n', { status: 404 });
  }
}
