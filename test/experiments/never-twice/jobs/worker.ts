/**
 * An application replica with default settings and no lock backend. It never retries a failed call
 * itself, so any recovery comes from the library.
 */
import { randomUUID } from 'node:crypto';
import { STORES } from '#support/stores/index.ts';
import { createOrderingCalls } from '../ordering/application.ts';
import { createCalls } from './application.ts';
import { type Outcome, type Request, type Settings, tell } from './messages.ts';
import { Steps } from './steps.ts';

process.once('disconnect', () => process.exit(1));
const settings: Settings = JSON.parse(process.argv[2]!);
const steps = new Steps(settings.breakpoint);
const store = await STORES[settings.store]();
const notes = await store.open(
  settings.address,
  (text) => steps.onRequest(text),
  settings.poolSize,
);
const holdfast = await notes.guard({ namespace: settings.namespace });
const app = { holdfast, notes, steps, provider: settings.provider };
const calls = { ...createCalls(app), ...createOrderingCalls(app) };
export type Calls = typeof calls;

if (settings.breakpoint) {
  // A process's first call starts a background cleanup. Get it out of the way, so that its requests
  // aren't counted as steps.
  await holdfast.withIdempotencyKey(randomUUID(), () => {});
  await steps.waitForSilence();
}

process.on('message', async ({ number, call, args }: Request) => {
  let outcome: Outcome;
  try {
    outcome = { value: await Object(calls)[call](...args) };
  } catch (error) {
    outcome = { code: Object(error).code, error: Object(error).stack };
  }
  tell({ type: 'outcome', number, outcome });
});
process.once('SIGTERM', async () => {
  await holdfast.close({ drain: '5s' });
  // A hosting platform would kill the process at this point, so everything must already be saved.
  process.exit();
});
tell({ type: 'ready' });
