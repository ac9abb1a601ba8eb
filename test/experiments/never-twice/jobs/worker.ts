/** A replica of an application, with default settings and no backend. It repeats no failed call, so all recovery is the library's. */
import { randomUUID } from 'node:crypto';
import { STORES } from '../../../support/stores/index.ts';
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
  // The first call of a process starts a sweep, whose requests must not pass for steps.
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
  // As on a platform that ends the process now, nothing may be left to save.
  process.exit();
});
tell({ type: 'ready' });
