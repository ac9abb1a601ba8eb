/** Builds the site with the tools in `site/`, and serves it. */
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import { dirname } from 'node:path';
import express from 'express';
import { buildConsole } from '../console.mjs';
import { buildDeclarations } from '../declarations.mjs';
import { readApiPages } from './api.ts';
import { listSections, makeLlmsFiles } from './contents.ts';
import { findDeadLinks, readBuiltFiles } from './dead-links.ts';
import { collectPages } from './pages.ts';

export const BUILT = 'site/.cache/dist';
const STAGED = 'site/.cache/pages';
const LOCK = 'site/package-lock.json';
const INSTALLED_LOCK = 'site/node_modules/.installed-lock.json';
const STEP_MS_MAX = 600_000;

/** Builds the site and returns any broken links. */
export async function buildSite(log: (line: string) => void): Promise<string[]> {
  if (!existsSync(INSTALLED_LOCK) || !readFileSync(INSTALLED_LOCK).equals(readFileSync(LOCK))) {
    log('Installing VitePress and TypeDoc…');
    npm('ci', '--ignore-scripts', '--no-audit', '--no-fund');
    cpSync(LOCK, INSTALLED_LOCK);
  }
  log('Building the type declarations and the simulator…');
  // Checking the types would require every database driver and framework to be installed.
  const error = (await buildDeclarations('--noCheck')) ?? (await buildConsole());
  if (error !== undefined) throw new Error(error);
  log('Generating the API reference…');
  npm('exec', 'typedoc');
  log('Building the pages…');
  stagePages();
  npm('exec', 'vitepress', 'build');
  return findDeadLinks(readBuiltFiles(BUILT));
}

/** VitePress shows a blank page if it gets the 404 page at a URL that it recognizes, such as `/guides/jobs` or `/guides/jobs/`. */
export async function serveSite(port: number): Promise<{ origin: string; close(): void }> {
  const server = express()
    .use(express.static(BUILT, { extensions: ['html'] }))
    .get(/\/([^/]+)\/$/, ({ params }, response) => response.redirect(`../${params[0]}.html`))
    .use((_, response) => response.status(404).sendFile('404.html', { root: BUILT }))
    .listen(port, '127.0.0.1');
  await once(server, 'listening');
  return {
    origin: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    close: () => server.close().closeAllConnections(),
  };
}

function stagePages(): void {
  const { pages, assets } = collectPages(readApiPages());
  const sections = listSections(pages);
  rmSync(STAGED, { recursive: true, force: true });
  for (const [path, text] of pages) stage(path, text);
  for (const [path, text] of makeLlmsFiles(pages, sections)) stage(`public/${path}`, text);
  for (const [path, source] of assets) cpSync(source, `${STAGED}/public/${path}`);
  stage('sidebar.json', JSON.stringify(sections));
  cpSync('packages/console/dist/simulator', `${STAGED}/public/simulator`, { recursive: true });
  cpSync('packages/console/src/icon.svg', `${STAGED}/public/icon.svg`);
}

function stage(path: string, text: string): void {
  mkdirSync(dirname(`${STAGED}/${path}`), { recursive: true });
  writeFileSync(`${STAGED}/${path}`, text);
}

function npm(...args: string[]): void {
  execFileSync('npm', args, {
    cwd: 'site',
    stdio: ['ignore', 'ignore', 'inherit'],
    timeout: STEP_MS_MAX,
    shell: process.platform === 'win32',
  });
}
