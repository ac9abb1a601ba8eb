/** A replica of an application with jobs and effects. It repeats no failed call, so all recovery is the library's. */
import { randomUUID } from 'node:crypto';
import type { JobRun } from '../../../packages/holdfast/src/guard/index.ts';
import { connect } from '../../../packages/holdfast/src/index.ts';
import { andThen } from '../../../packages/holdfast/src/testing/guard/and-then.ts';
import { STORES } from '../../support/stores/index.ts';
import {
  type EffectTask,
  type ImportTask,
  type Message,
  type Settings,
  type Task,
  TTL_MS,
} from './messages.ts';
import { Steps } from './steps.ts';

const CALL_LIMIT = '1s';
/** The many deaths after the last page make no progress, so each counts as a failure. */
const retries = 100;
const wait = '10m';

process.once('disconnect', () => process.exit());
const settings: Settings = JSON.parse(process.argv[2]!);
const steps = new Steps(settings.breakpoints);
const send = (message: Message): void => void process.send!(message);
const hf = await connect(settings.authority, { ttl: TTL_MS, log: () => {} });
let jobId: string | undefined;
observeLock();
const store = await STORES[settings.store]();
const notes = await store.open(settings.address, (text) => steps.onStatement(text));
const db = await notes.guard({ hf });
// The first call of a process pins the authority and starts a sweep, whose requests must not pass for steps of a task.
await db.once(randomUUID(), () => {}, { lock: randomUUID() });
await steps.waitForSilence();

process.on('message', async (task: Task) => {
  const outcome = await run(task).then(
    (value) => ({ value }),
    (error) => ({ code: error.code, error: String(error.stack) }),
  );
  steps.end();
  send({ type: 'done', outcome: { ...outcome, steps: steps.reached.splice(0) } });
});
send({ type: 'ready' });

/** Begins a phase when the library has taken the lock of the job, and another before it releases the lock. */
function observeLock(): void {
  const createLock = hf.lock.bind(hf);
  hf.lock = ((name: string) => {
    const lock = createLock(name);
    if (name !== jobId) return lock;
    const use = lock.use.bind(lock);
    lock.use = (work, options) =>
      use(async (grant, ...rest) => {
        steps.grant = grant;
        steps.begin('entry');
        const result = await work(grant, ...rest);
        send({ type: 'progress' });
        steps.begin('release');
        return result;
      }, options);
    return lock;
  }) as typeof hf.lock;
}

async function run(task: Task): Promise<unknown> {
  switch (task.type) {
    case 'job':
      jobId = task.id;
      return await db.job(task.id, (job: JobRun<unknown, number>) => importPages(job, task), {
        retries,
        wait,
      });
    case 'scheduled job':
      return void db.scheduleJob(task.id, { every: '2s' }, (job: JobRun<unknown, number>) =>
        importPages(job, task),
      );
    case 'unfenced job':
      return await importUnfenced(task);
    case 'effect':
    case 'effect with key':
      return await runEffect(task);
    case 'locked call':
      return await callUnderLock(task);
  }
}

/** Each write makes a new row, so that no key hides a repeated one. */
function insert(tx: unknown, id: string, value: unknown): unknown {
  return notes.write(tx, `${id}#${randomUUID()}`, String(value));
}

/** Each attempt has another result. So the callers agree only if they get the stored one. */
async function importPages(job: JobRun<unknown, number>, { pages }: ImportTask): Promise<string> {
  try {
    for (let page = job.checkpoint ?? 0; page < pages; page++) {
      steps.begin(`page ${page}`);
      await job.commit(page + 1, (tx) => insert(tx, job.id, page));
      send({ type: 'progress' });
    }
  } finally {
    steps.end();
  }
  send({ type: 'progress' });
  steps.begin('finish');
  return randomUUID();
}

/** Page and checkpoint share a transaction, and the lock is checked before it. Only the fence is missing. */
function importUnfenced({ id, pages }: ImportTask): Promise<void> {
  return hf.lock(id).run(
    async (grant) => {
      const checkpoint = await notes.transaction(async (tx) => notes.read(tx, id));
      for (let page = Number(checkpoint ?? 0); page < pages; page++) {
        grant.ensureHeld();
        steps.begin(`page ${page}`);
        await notes.transaction(async (tx) => {
          await insert(tx, id, page);
          await notes.write(tx, id, String(page + 1));
        });
      }
    },
    { wait },
  );
}

function runEffect(task: EffectTask): Promise<unknown> {
  const hasKey = task.type === 'effect with key';
  steps.begin('intent');
  return db.effect(task.id, {
    call: ({ key }) => callProvider(task, hasKey ? { 'idempotency-key': key } : {}),
    store: (tx, answer) => andThen(insert(tx, task.id, answer), () => answer),
    ...(hasKey && { recover: () => 'call-again' as const }),
    lock: `login/${task.id}`,
    timeLimit: CALL_LIMIT,
    wait,
  });
}

function callUnderLock(task: EffectTask): Promise<void> {
  return hf.lock(task.id).run(
    async (grant) => {
      if (await db.enter(grant, (tx) => notes.read(tx, task.id))) return;
      const answer = await callProvider(task, {});
      await db.enter(grant, (tx) =>
        andThen(insert(tx, task.id, answer), () => notes.write(tx, task.id, 'done')),
      );
    },
    { wait },
  );
}

/** It ignores the signal, which is the worst case: a paused process still calls after its deadline. */
async function callProvider(
  { provider, id }: EffectTask,
  headers: Record<string, string>,
): Promise<string> {
  steps.begin('call');
  const response = await fetch(`${provider}/${id}`, { method: 'POST', headers });
  const answer = await response.text();
  if (!response.ok) throw new Error(answer);
  steps.begin('answer');
  return answer;
}
