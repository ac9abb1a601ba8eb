/** Serves the console together with the simulator, for the CLI. */
import { programName } from '../../base/node/program-name.ts';
import type { Handler } from '../../http/node-handler.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { ConsoleSource } from './call.ts';
import { routeConsole, secure, serveFile } from './handler.ts';

const SIMULATOR_FILES = ['', 'simulator.js', 'worker.js', 'simulator.css', 'icon.svg'];

export function consoleSite(source: ConsoleSource): Handler {
  return secure(async (request) => {
    const { pathname } = new URL(request.url);
    if (pathname === '/')
      return await routeConsole(request, {
        ...source,
        about: { ...source.about, hasSimulator: true, program: programName() },
      });
    if (pathname === '/simulator') {
      const location = '/simulator/';
      return new Response(`This page is at ${location}\n`, { status: 302, headers: { location } });
    }
    const file = SIMULATOR_FILES.find((name) => pathname === `/simulator/${name}`);
    if (file === undefined) throw new HoldfastError('not-found', 'The console is at /');
    return await serveFile(request, `simulator/${file || 'index.html'}`);
  });
}
