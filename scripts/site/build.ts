/** Builds the site with the tools in `site/`, and serves it. */
import { spawn } from 'node:child_process';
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
const PROGRESS_EVERY_MS = 15_000;

type Log = (line: string) => void;

/** Builds the site and returns any broken links. */
export async function buildSite(log: Log): Promise<string[]> {
  if (!existsSync(INSTALLED_LOCK) || !readFileSync(INSTALLED_LOCK).equals(readFileSync(LOCK))) {
    await runStep('Installing VitePress and TypeDoc', log, async () => {
      await npm('ci', '--ignore-scripts', '--no-audit', '--no-fund');
      cpSync(LOCK, INSTALLED_LOCK);
    });
  }
  await runStep('Building the type declarations and the simulator', log, async () => {
    // Checking the types would require every database driver and framework to be installed.
    const error = (await buildDeclarations('--noCheck')) ?? (await buildConsole());
    if (error !== undefined) throw new Error(error);
  });
  await runStep('Generating the API reference', log, () => npm('exec', 'typedoc'));
  const pageCount = stagePages();
  await runStep(`Building ${pageCount} pages, which can take a few minutes`, log, () =>
    npm('exec', 'vitepress', 'build'),
  );
  return findDeadLinks(readBuiltFiles(BUILT));
}

/** Keeps reporting the elapsed time, because the tools can be silent for minutes. */
async function runStep(title: string, log: Log, step: () => Promise<void>): Promise<void> {
  const start = performance.now();
  const report = (state: string): void =>
    log(`  ${state} after ${Math.round((performance.now() - start) / 1_000)} s`);
  log(`${title}…`);
  using _progress = setInterval(report, PROGRESS_EVERY_MS, 'still working');
  await step();
  report('done');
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

/** Writes the pages where VitePress expects them, and returns how many there are. */
function stagePages(): number {
  const { pages, assets } = collectPages(readApiPages());
  const sections = listSections(pages);
  rmSync(STAGED, { recursive: true, force: true });
  for (const [path, text] of pages) stage(path, text);
  for (const [path, text] of makeLlmsFiles(pages, sections)) stage(`public/${path}`, text);
  for (const [path, source] of assets) cpSync(source, `${STAGED}/public/${path}`);
  stage('sidebar.json', JSON.stringify(sections));
  cpSync('packages/console/dist/simulator', `${STAGED}/public/simulator`, { recursive: true });
  cpSync('packages/console/src/icon.svg', `${STAGED}/public/icon.svg`);
  return pages.size;
}

function stage(path: string, text: string): void {
  mkdirSync(dirname(`${STAGED}/${path}`), { recursive: true });
  writeFileSync(`${STAGED}/${path}`, text);
}

async function npm(...args: string[]): Promise<void> {
  const child = spawn('npm', args, {
    cwd: 'site',
    stdio: ['ignore', 'ignore', 'inherit'],
    timeout: STEP_MS_MAX,
    shell: process.platform === 'win32',
  });
  const [status, signal] = await once(child, 'exit');
  if (status !== 0) throw new Error(`npm ${args.join(' ')} failed (${signal ?? status}).`);
}
