/** Serves the demo's page, the ordinary console, and the simulator, with tabs to switch between them. */
import { readFile } from 'node:fs/promises';
import { createServer, type Server } from 'node:http';
import { type Handler, toNodeHandler } from 'holdfast/http';
import type { DemoState } from './protocol.ts';

export interface Controls {
  readonly console: Handler;
  readState(): Promise<DemoState>;
  press(button: string): void;
  restartDeadWorkers(): void;
}

/** Any other host name could belong to a website that resolves to this machine (DNS rebinding). */
const LOOPBACK_HOST = /^(localhost|127\.0\.0\.1)(:\d+)?$/;
const STATIC_FILE = /^\/(main|page|tabs|simulator\/\w+)\.(js|css|svg)$/;
const TYPES: Record<string, string> = {
  html: 'text/html',
  js: 'text/javascript',
  css: 'text/css',
  svg: 'image/svg+xml',
};
const TABS =
  '<link rel="stylesheet" href="/tabs.css"><script type="module" src="/tabs.js"></script>';

export function createDemoServer(controls: Controls): Server {
  const respond = toNodeHandler((request) => route(request, controls));
  return createServer((request, response) => {
    const { host = '', origin = `http://${host}` } = request.headers;
    if (LOOPBACK_HOST.test(host) && origin === `http://${host}`) void respond(request, response);
    else response.writeHead(403).end('Open the demo at 127.0.0.1 or localhost.\n');
  });
}

async function route(request: Request, controls: Controls): Promise<Response> {
  const { pathname, searchParams } = new URL(request.url);
  switch (`${request.method} ${pathname}`) {
    case 'POST /demo/press':
      controls.press(searchParams.get('button') ?? '');
      return Response.json(await controls.readState());
    case 'POST /demo/restart':
      controls.restartDeadWorkers();
      return Response.json(await controls.readState());
    case 'GET /demo/state':
      return Response.json(await controls.readState());
    case 'GET /':
    case 'GET /simulator/':
      return await addTabs(await serveFile(`${pathname}index.html`));
    default:
      if (STATIC_FILE.test(pathname)) return await serveFile(pathname);
      return await addTabs(await controls.console(request));
  }
}

async function addTabs(response: Response): Promise<Response> {
  if (!response.headers.get('content-type')?.startsWith('text/html')) return response;
  return new Response((await response.text()).replace('</head>', `${TABS}</head>`), response);
}

async function serveFile(path: string): Promise<Response> {
  const headers = { 'content-type': `${TYPES[path.split('.').at(-1)!]}; charset=utf-8` };
  return await readFile(new URL(`.${path}`, import.meta.url), 'utf8').then(
    (text) => new Response(text, { headers }),
    () => new Response('Not found\n', { status: 404 }),
  );
}
