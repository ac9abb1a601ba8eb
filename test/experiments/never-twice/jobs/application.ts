/**
 * The application code that the workers run: a paginated import, charges through a payment
 * provider, and an export that always fails.
 */
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { type IncomingMessage, request } from 'node:http';
import { text } from 'node:stream/consumers';
import { setTimeout as pause } from 'node:timers/promises';
import type { Notes } from '#support/stores/notes.ts';
import type {
  EffectCall,
  EffectOptions,
  Job,
  JobOptions,
} from '../../../../packages/holdfast/src/jobs/calls.ts';
import { andThen } from '../../../../packages/holdfast/src/testing/guard/and-then.ts';
import { tell } from './messages.ts';
import type { Steps } from './steps.ts';

export type Guard = Awaited<ReturnType<Notes['guard']>>;

export interface Application {
  readonly holdfast: Guard;
  readonly notes: Notes;
  readonly steps: Steps;
  readonly provider: string;
}

export interface Import {
  /**
   * The import keeps getting pages until this file exists, so it can't finish before its faults,
   * however fast the machine is.
   */
  readonly until: string;
  readonly killsWorker?: boolean;
  /** How long the import's first transaction stays open. */
  readonly transactionMs?: number;
  /** If true, the handler returns its result instead of calling `job.complete`. */
  readonly returns?: boolean;
  /** Makes the control store each page in a separate transaction, outside `job.saveCheckpoint`. */
  readonly isUnfenced?: boolean;
}

export interface Charge {
  /**
   * `no effect` is the control, which calls the provider directly and stores the response with
   * `job.complete`.
   */
  readonly mode: 'key' | 'no key' | 'recover' | 'no effect';
  readonly killsWorkerIn?: 'call' | 'store';
}

type BillingPlan = Charge & { readonly retries?: number | undefined };

export interface FailingExport {
  /**
   * Why the job fails. With `crash`, the job has `atMostOnce`, and its handler waits for the proof
   * to kill the process.
   */
  readonly cause: 'error' | 'timeout' | 'crash';
  /** Makes the control record the failure in a `catch` block instead of in `onFailure`. */
  readonly usesCatch?: boolean;
}

const EXPORT_OPTIONS = {
  error: { retries: 0 },
  timeout: { retries: 0, timeout: '100ms' },
  crash: { atMostOnce: true },
} as const;
/**
 * A failure updates the job's row three times: to give up on the job, to claim it for `onFailure`,
 * and to fence the `onFailure` transaction.
 */
const FAILURE_PHASES = ['give up', 'claim', 'fence'];
const PAGES_MIN = 3;
const DOWNLOAD_MS = 250;

/** Creates the functions that a proof can call remotely in a worker process. */
export function createCalls(app: Application) {
  const { holdfast, notes, steps } = app;
  const upload = (tx: unknown, name: string, payload: Import) =>
    andThen(holdfast.defineJob<Import>(name).enqueue(payload, { id: name, tx }), () =>
      insert(app, tx, [`${name}/upload`, '']),
    );
  return {
    listSteps: () => steps.reached,
    stopAtNext: (step: string) => steps.stopAtNext(step),
    defineBilling: (name: string, ids: readonly string[], plan: BillingPlan) =>
      defineBilling(app, { name, ids, plan }),
    defineReminders: () => holdfast.schedule('reminders', '0 3 1 1 *', () => {}).stop(),
    defineImport: (name: string, options?: JobOptions<undefined>) =>
      void holdfast.defineJob(name, (payload: Import, job) => importPages(app, job, payload), {
        ...options,
        initialCheckpoint: 0,
      }),
    defineCharge: (name: string, options?: JobOptions<undefined>) =>
      void holdfast.defineJob(
        name,
        (payload: Charge, job) => chargeInJob(app, job, payload),
        options,
      ),
    defineExport: (name: string, plan: FailingExport) => defineExport(app, name, plan),
    scheduleImport: (name: string, payload: Import) =>
      void holdfast.defineJob(name, (_, job) => importPages(app, job, payload), {
        cron: { every: '2s' },
        initialCheckpoint: 0,
      }),
    run: (name: string, id: string, payload: Import | Charge) =>
      holdfast.defineJob<unknown>(name).enqueueAndWait(payload, { id }),
    upload: (name: string, payload: Import) =>
      steps.run('upload', () =>
        holdfast.withIdempotencyKey(name, (tx) => upload(tx, name, payload)),
      ),
    uploadInOwnTransaction: (name: string, payload: Import) =>
      steps.run('upload', () => notes.transaction(async (tx) => upload(tx, name, payload))),
    charge: (id: string, payload: Charge) =>
      steps.run('intent', () => holdfast.effect(id, ...describeCharge(app, id, payload))),
  };
}

/**
 * Inserts a row under a random key, so that a duplicate write can't hide by overwriting the first.
 */
function insert({ notes }: Application, tx: unknown, [id, value]: [string, string]) {
  return andThen(notes.write(tx, `${id}#${randomUUID()}`, value), () => value);
}

/**
 * Imports pages, and returns the page count followed by a random string. Each attempt picks a
 * different string, so callers only agree if they all get the stored result.
 */
async function importPages(
  app: Application,
  job: Job<unknown, number>,
  payload: Import,
): Promise<string> {
  const { steps, notes } = app;
  if (payload.killsWorker) die();
  let page = job.checkpoint;
  for (; page < PAGES_MIN || !existsSync(payload.until); page++) {
    const store = (tx: unknown) =>
      andThen(insert(app, tx, [job.id, String(page)]), () =>
        page === 0 && payload.transactionMs ? pause(payload.transactionMs) : undefined,
      );
    await steps.run(`page ${page}`, async () => {
      if (payload.isUnfenced) await notes.transaction(async (tx) => store(tx));
      await job.saveCheckpoint(page + 1, payload.isUnfenced ? undefined : store);
    });
    tell({ type: 'committed', id: job.id });
    await pause(DOWNLOAD_MS);
  }
  const result = `${page} ${randomUUID()}`;
  if (payload.returns) return await steps.run('return', async () => result);
  await steps.run('finish', () =>
    job.complete((tx) => insert(app, tx, [`${job.id}/result`, result])),
  );
  tell({ type: 'committed', id: job.id });
  return result;
}

function defineExport(app: Application, name: string, { cause, usesCatch }: FailingExport): void {
  const { holdfast, notes, steps } = app;
  const markFailed = (tx: unknown, reason: string) => {
    steps.enter('before write');
    return andThen(insert(app, tx, [name, reason]), () => steps.enter('after write'));
  };
  const handler = async (_: unknown, { signal }: Job<unknown>) => {
    try {
      await failExport(app, name, { cause, signal });
    } catch (error) {
      if (usesCatch) await notes.transaction(async (tx) => markFailed(tx, cause));
      throw error;
    }
  };
  // After a crash, the failure is handled by a process that never ran the job's handler.
  if (cause === 'crash') steps.expectUpdates(FAILURE_PHASES);
  holdfast.defineJob(name, handler, {
    ...EXPORT_OPTIONS[cause],
    // A worker with a free slot would try to claim more jobs, which would shift the phases.
    concurrency: 1,
    onFailure: usesCatch ? undefined : (tx, { reason }) => markFailed(tx, reason),
  });
}

async function failExport(
  app: Application,
  id: string,
  { cause, signal }: FailingExport & { readonly signal: AbortSignal },
): Promise<never> {
  if (cause === 'crash') await callProvider(app, id, undefined);
  if (cause !== 'error') await once(signal, 'abort');
  app.steps.expectUpdates(FAILURE_PHASES);
  app.steps.enter('throw');
  throw new Error('The report could not be rendered.');
}

/**
 * Defines the billing schedule and its jobs. Every run bills the same month, so it enqueues the
 * same job IDs. There's also a newsletter job, which always throws after sending its email.
 */
function defineBilling(
  app: Application,
  { name, ids, plan }: { name: string; ids: readonly string[]; plan: BillingPlan },
): void {
  const { holdfast } = app;
  const { retries, ...payload } = plan;
  const invoices = holdfast.defineJob(name, (due: Charge, job) => chargeInJob(app, job, due), {
    retries,
  });
  holdfast.schedule('billing', { every: '15s' }, (tx) =>
    invoices.enqueueMany(
      ids.map((id) => ({ id, payload })),
      { tx },
    ),
  );
  const sendNewsletter = async (_: undefined, { id }: Job<unknown>) => {
    await callProvider(app, id, undefined);
    throw new Error('the mail server has not confirmed it');
  };
  holdfast.defineJob('newsletter', sendNewsletter, { atMostOnce: true });
}

function chargeInJob(app: Application, job: Job<unknown>, payload: Charge): Promise<string> {
  return app.steps.run('intent', async () => {
    if (payload.mode !== 'no effect')
      return await job.effect(job.id, ...describeCharge(app, job.id, payload));
    const receipt = await callProvider(app, job.id, undefined);
    return await job.complete((tx) => insert(app, tx, [job.id, receipt]));
  });
}

function describeCharge(
  app: Application,
  id: string,
  payload: Charge,
): [(call: EffectCall<Charge>) => Promise<string>, EffectOptions<unknown, string, string, Charge>] {
  const { mode, killsWorkerIn } = payload;
  const recover = async () => {
    const response = await ask(`${app.provider}/${id}`, { method: 'GET' });
    return response ? { response } : ('call-again' as const);
  };
  const call = async ({ idempotencyKey }: EffectCall<Charge>) => {
    const receipt = await callProvider(app, id, mode === 'key' ? idempotencyKey : undefined);
    if (killsWorkerIn === 'call') die();
    return receipt;
  };
  return [
    call,
    {
      payload,
      store(tx, receipt) {
        tell({ type: 'committed', id });
        if (killsWorkerIn === 'store') die();
        return insert(app, tx, [id, receipt]);
      },
      hadNoEffect: (error) => Object(error).status === 402,
      ...(mode === 'key' && { idempotentFor: '23h' }),
      ...(mode === 'recover' && { recover }),
    },
  ];
}

/**
 * Calls the payment provider. It deliberately ignores the abort signal, which is the worst case,
 * because a paused process then makes the call after its deadline.
 */
export async function callProvider(
  { steps, provider }: Application,
  id: string,
  key: string | undefined,
): Promise<string> {
  steps.begin('call');
  const headers = key ? { 'idempotency-key': key } : {};
  const receipt = await ask(`${provider}/${id}`, { method: 'POST', headers });
  steps.begin('response');
  return receipt;
}

/**
 * Sends a request on a new connection. A keep-alive connection could time out during a pause, which
 * would add an unplanned fault.
 */
async function ask(url: string, options: object): Promise<string> {
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    request(url, { ...options, agent: false }, resolve)
      .on('error', reject)
      .end();
  });
  const body = await text(response);
  if (response.statusCode === 200) return body;
  throw Object.assign(new Error(body), { status: response.statusCode });
}

function die(): void {
  process.kill(process.pid, 'SIGKILL');
}
