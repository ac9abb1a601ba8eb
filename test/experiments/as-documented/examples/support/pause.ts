/**
 * Preload this with `--import` to pause a program once with `SIGSTOP`, without changing its code.
 * The `request` and `bytes` triggers fire after the last check that the process could possibly
 * make.
 */
import { readFileSync, writeSync } from 'node:fs';
import { Session } from 'node:inspector';
import { Socket } from 'node:net';
import { pathToFileURL } from 'node:url';

export interface PausePoint {
  /** Pause before the line that contains this string, like a breakpoint. */
  readonly line?: string;
  /** The file that has that line. Defaults to the main file. */
  readonly file?: string;
  /** Pause before a `fetch` whose `METHOD /path body` contains this string. */
  readonly request?: string;
  /** Pause before writing data that contains this string to a socket. */
  readonly bytes?: string;
  /** How many matches to let through before pausing. */
  readonly skip?: number;
}

const point: PausePoint = JSON.parse(process.env.PAUSE_AT!);
const { line, file = process.argv[1]!, request, bytes, skip = 0 } = point;
let matches = 0;

function pause(): void {
  if (matches++ !== skip) return;
  writeSync(
    1,
    `is PAUSED right before ${line ?? `it sends ${JSON.stringify(request ?? bytes)}`}\n`,
  );
  writeSync(2, `paused process ${process.pid}\n`);
  process.kill(process.pid, 'SIGSTOP');
}

if (line) {
  const [before = '', ...rest] = readFileSync(file, 'utf8').split(line);
  if (rest.length !== 1) throw new Error(`${file} must have ${line} once`);
  const session = new Session();
  Object.assign(globalThis, { breakpoint: { session, pause } });
  session.connect();
  session.post('Debugger.enable');
  session.post('Debugger.setBreakpointByUrl', {
    url: pathToFileURL(file).href,
    lineNumber: before.split('\n').length - 1,
    condition: 'globalThis.breakpoint.pause()',
  });
}

if (request) {
  const send = fetch;
  globalThis.fetch = async (input, init) => {
    const outgoing = new Request(input, init);
    // Don't reuse connections, because the server could close an idle one during the pause.
    outgoing.headers.set('connection', 'close');
    const body = await outgoing.clone().text();
    if (`${outgoing.method} ${new URL(outgoing.url).pathname} ${body}`.includes(request)) pause();
    return await send(outgoing);
  };
}

if (bytes) {
  const { write } = Socket.prototype;
  Socket.prototype.write = function (this: Socket, ...args: unknown[]): boolean {
    if (String(args[0]).includes(bytes)) pause();
    return Reflect.apply(write, this, args);
  };
}
