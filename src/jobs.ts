/**
 * Ready-made jobs for schedules: a command, an HTTP request, and a PostgreSQL transaction.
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
import { sleep } from './base/clock.ts';
import { withoutCredentials } from './base/url.ts';
import { checkCommand } from './cli/run/start-problem.ts';
import { runTickCommand } from './cli/run/tick-command.ts';
import { JobGuard, type JobRecord, PostgresJobs } from './guard/job.ts';
import type { PostgresGuard, TransactionOptions } from './guard/postgres/guard.ts';
import type { Transaction } from './guard/postgres/query.ts';
import type { Database, TransactionOf } from './guard/postgres/transaction.ts';
import { HoldfastError, invalidArgument } from './model/errors.ts';
import { checkOptions } from './model/options.ts';
import { resultAsJson } from './schedule/run-job.ts';
import { atomicJobs, type Job, type Tick } from './schedule/tick.ts';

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

export interface StepOptions {
  /** Distinguishes several calls within one tick, for example by customer. It must be the same in each attempt. */
  readonly step?: string | undefined;
}

/** Identifies an effect across the attempts of its tick. */
function effectId({ id }: Tick, step: string | undefined): string {
  return step === undefined ? id : `${id}/${step}`;
}

export interface PostOptions extends StepOptions {
  readonly headers?: Readonly<Record<string, string>> | undefined;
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

/** The pause before the database is asked again what became of a transaction. */
const ASK_AGAIN_MS = 1_000;

/**
 * Runs `work` in a transaction that also stores the end of the tick, so its effects happen exactly once. If an earlier
 * attempt has committed, the job only returns the stored result. The result must be JSON. If the answer to the commit
 * is lost, the job ends when the database has said what happened. If the signal of the tick aborts before the commit,
 * the transaction is rolled back. Several transactions in one tick need different values of `step`.
 */
export function inTransaction<D extends Database, T>(
  guard: PostgresGuard,
  database: D,
  work: (tx: TransactionOf<D>, tick: Tick) => Promise<T>,
  options: Pick<TransactionOptions, 'idleMsMax'> & StepOptions = {},
): (tick: Tick) => Promise<T> {
  if (typeof guard?.transaction !== 'function' || typeof work !== 'function') {
    throw invalidArgument(
      'inTransaction: expected a guard, a database and a function; is an `await` missing?',
    );
  }
  checkOptions(options, { idleMsMax: 'number', step: 'string' });
  const { step, ...transactionOptions } = options;
  const commit = async (tick: Tick): Promise<T> => {
    const { lock, session } = tick.grant;
    // Programs with other namespaces may use the same database.
    const id = session.authority.namespace + effectId(tick, step);
    const jobsOf = (tx: TransactionOf<D>): JobGuard =>
      new JobGuard(new PostgresJobs(tx as Transaction), { lock: String(lock) });
    const run = async (tx: TransactionOf<D>): Promise<T> => {
      const jobs = jobsOf(tx);
      const start = await jobs.start(tick, id);
      if (start.state === 'done') return JSON.parse(start.result ?? 'null');
      const result = await work(tx, tick);
      await jobs.finish(tick, id, resultAsJson(result));
      tick.signal.throwIfAborted();
      return result;
    };
    try {
      return await guard.transaction(database, tick, run, transactionOptions);
    } catch (error) {
      if (!HoldfastError.is(error, 'unavailable') || error.outcome !== 'unknown') throw error;
      // Both transactions present the same grant, so the guard makes this query wait until the lost one has ended.
      const ask = (): Promise<JobRecord | undefined> =>
        guard.transaction(database, tick, (tx) => jobsOf(tx).state(id));
      const record = await repeat(ask, tick, error);
      if (record?.done) return JSON.parse(record.result ?? 'null');
      const text = `the connection was lost before the commit, and nothing was changed: ${error.message}`;
      throw new HoldfastError('unavailable', text, { outcome: 'rejected', cause: error });
    }
  };
  const job = checkedJob((tick) => runStepOnce(tick, step, 'a transaction', commit));
  atomicJobs.add(job);
  return job;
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

/** Repeats `ask` until it succeeds. Throws `error` when the tick has to end. */
async function repeat<T>(
  ask: () => Promise<T>,
  { grant, signal }: Tick,
  error: HoldfastError,
): Promise<T> {
  while (!signal.aborted) {
    try {
      return await ask();
    } catch {
      await sleep(grant.session.authority.clock, ASK_AGAIN_MS, signal).catch(() => {});
    }
  }
  throw error;
}
