/**
 * Ready-made jobs for schedules: a command and an HTTP request.
 * `hf.schedule('billing', '0 2 1 * *', command('./bill.sh'))`
 */
import {
  request as httpRequest,
  type IncomingMessage,
  validateHeaderName,
  validateHeaderValue,
} from 'node:http';
import { request as httpsRequest } from 'node:https';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { withoutCredentials } from '../base/url.ts';
import { checkCommand } from '../cli/run/start-problem.ts';
import { runTickCommand } from '../cli/run/tick-command.ts';
import type { Job, Tick } from '../client/schedule/tick.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { checkOptions } from '../model/options.ts';

/**
 * Runs a command, without a shell. The job fails unless the exit code is 0. When the signal of the tick aborts, the
 * command gets SIGTERM, and SIGKILL after 7 s. It is dead before another attempt starts, even if this process is
 * stopped or killed. Errors: `invalid-argument` if there is no such program; `unsupported` in a bundle without the
 * package beside it.
 */
export function command(program: string, ...args: readonly string[]): Job {
  if ([program, ...args].some((one) => typeof one !== 'string')) {
    throw invalidArgument('command: expected a program and its arguments, each as a string');
  }
  checkCommand(program);
  const holdfast = findHoldfast();
  return checkedJob((tick) => runTickCommand(tick, [program, ...args], holdfast));
}

/**
 * Refuses a call without a tick, and `await command(…)`. The latter would run nothing, and the tick
 * would count as done.
 */
function checkedJob<T>(run: (tick: Tick) => Promise<T>): (tick: Tick) => Promise<T> {
  const refuse = (): never => {
    throw invalidArgument(
      'this is a job for a schedule: call it with the tick, as in `await command(…)(tick)`. Do not await the job itself, or return it from an async function',
    );
  };
  const job = async (tick: Tick): Promise<T> => (tick?.scheduledAt ? await run(tick) : refuse());
  return Object.defineProperty(job, 'then', { value: refuse });
}

/** Returns the path of the `holdfast` executable, which supervises commands. */
function findHoldfast(): string {
  try {
    // A module in a bundle for CommonJS has no URL.
    const url = import.meta.url ?? __filename;
    const root = dirname(createRequire(url).resolve('holdfast/package.json'));
    return join(root, url.endsWith('.ts') ? 'src/cli/main.ts' : 'dist/cli/main.js');
  } catch (cause) {
    const text =
      'a command needs the files of the package "holdfast": install it beside your bundle';
    throw new HoldfastError('unsupported', text, { cause });
  }
}

export interface PostOptions {
  readonly headers?: Readonly<Record<string, string>> | undefined;
  /** Distinguishes several calls within one tick, for example by customer. It must be the same in each attempt. */
  readonly step?: string | undefined;
}

/** Identifies an effect across the attempts of its tick. */
function effectId({ id }: Tick, step: string | undefined): string {
  return step === undefined ? id : `${id}/${step}`;
}

/**
 * Sends the tick as JSON. `idempotency-key` is the same for each attempt, and `holdfast-token` has the grant for an HTTP
 * guard. Ends with the last byte of the response, and fails unless its status is from 200 to 299. Redirects are not
 * followed. Several requests to one server in one tick need different values of `step`.
 */
export function post(url: string | URL, options: PostOptions = {}): Job {
  checkOptions(options, { headers: true, step: 'string' });
  const { step } = options;
  const headers = checkHeaders(options.headers);
  const text = String(url);
  if (!URL.canParse(text) || !/^https?:/i.test(text)) {
    throw invalidArgument(`post: ${withoutCredentials(text)} is not a URL with http or https`);
  }
  const target = new URL(text);
  const request = async (tick: Tick): Promise<void> => {
    const { id, name, scheduledAt, attempt, grant, signal } = tick;
    const all = {
      'content-type': 'application/json',
      ...headers,
      // A header has only ASCII characters.
      'idempotency-key': encodeURI(effectId(tick, step)),
      'holdfast-token': String(grant),
    };
    const body = JSON.stringify({ id, name, scheduledAt, attempt, step });
    try {
      await readResponse(await send(target, { headers: all, body, signal }));
    } catch (error) {
      throw signal.aborted ? signal.reason : error;
    }
  };
  return checkedJob((tick) => runStepOnce(tick, step, `a request to ${target.origin}`, request));
}

/** Validates the headers early, because a mistake would otherwise show only at the first tick. */
function checkHeaders(given: PostOptions['headers']): Record<string, string> {
  const headers = given instanceof Headers ? Object.fromEntries(given) : { ...given };
  for (const [name, value] of Object.entries(headers)) {
    try {
      validateHeaderName(name);
      validateHeaderValue(name, value);
    } catch {
      // The message omits the value, which may be a secret.
      throw invalidArgument(`post: the header "${name}" is missing or invalid`);
    }
  }
  return headers;
}

/** The connection is idle during a long job. TCP keep-alive detects a server that has gone. */
const KEEP_ALIVE_MS = 30_000;

/** Avoids `fetch`, which gives up on a response after five minutes. */
function send(
  url: URL,
  {
    body,
    signal,
    headers,
  }: Pick<Tick, 'signal'> & { body: string; headers: PostOptions['headers'] },
): Promise<IncomingMessage> {
  const request = url.protocol === 'https:' ? httpsRequest : httpRequest;
  return new Promise((resolve, reject) => {
    const sent = request(url, { method: 'POST', agent: false, headers, signal });
    sent.setSocketKeepAlive(true, KEEP_ALIVE_MS);
    sent.on('error', reject).on('response', resolve).end(body);
  });
}

/** An error quotes at most this many characters of a problem document (RFC 9457), such as the refusal of a guard. */
const PROBLEM_LENGTH_MAX = 500;

/** Reads to the end, because a server may write while it works, and may stop if the connection closes. */
async function readResponse(response: IncomingMessage): Promise<void> {
  let start = '';
  try {
    for await (const text of response.setEncoding('utf8')) {
      if (start.length < PROBLEM_LENGTH_MAX) start = (start + text).slice(0, PROBLEM_LENGTH_MAX);
    }
  } catch (cause) {
    throw new Error('the connection closed before the end of the response', { cause });
  }
  const { statusCode = 0, headers } = response;
  if (statusCode >= 200 && statusCode <= 299) return;
  const problem = headers['content-type']?.startsWith('application/problem+json')
    ? `: ${start}`
    : '';
  // The message omits the URL, which may contain a password.
  throw new Error(`the server answered with the status ${statusCode}${problem}`);
}

/** For each attempt, the steps that are running or have succeeded. */
const USED_STEPS = new WeakMap<Tick, Set<string>>();

/**
 * Refuses the same `effect` twice in one step of an attempt. The second one would count as a repetition of the first,
 * and succeed without doing its work.
 */
async function runStepOnce<T>(
  tick: Tick,
  step: string | undefined,
  effect: string,
  run: (tick: Tick) => Promise<T>,
): Promise<T> {
  const name = `"${effectId(tick, step)}" already has ${effect}`;
  const used = USED_STEPS.get(tick) ?? new Set();
  USED_STEPS.set(tick, used);
  if (used.has(name)) {
    throw invalidArgument(`${name}; give each one its own name, as in \`{ step: customer }\``);
  }
  used.add(name);
  try {
    return await run(tick);
  } catch (error) {
    used.delete(name);
    throw error;
  }
}
