/**
 * Kills or freezes holders inside a transaction, using the guard's default settings. The control
 * wraps the same lease around an unguarded transaction, so the successor gets the lease but blocks
 * on the old holder's row lock.
 */
import assert from 'node:assert/strict';
import type { ChildProcess } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import { STORES } from '#support/stores/index.ts';
import type { Notes } from '#support/stores/notes.ts';
import { eventually, within } from '#support/waiting.ts';
import { connect } from '../../../../packages/holdfast/src/client/client.ts';
import type { Context } from '../../../../scripts/experiment.ts';
import { ask, startChild } from '../../support/child.ts';
import type { RunningDatabase } from './databases.ts';
import type { HolderPlan } from './holder.ts';
import { DEFAULT_TTL_MS, measure, releaseOption } from './scene.ts';

/** `idleTimeout` defaults to the TTL, so the same bound applies to leases and transaction locks. */
const BOUND_MS = DEFAULT_TTL_MS + 2_000;
const LONG_STATEMENT_SECONDS = 50;
const SHORT_STATEMENT_SECONDS = 4;
const START_MS_MAX = 120_000;
const log = (): void => {};

export interface TransactionCase {
  readonly name: string;
  readonly lock: 'lease' | 'transaction lock';
  readonly fault: 'killed' | 'frozen';
  readonly isInStatement: boolean;
}

export interface Setup {
  readonly context: Context;
  readonly database: RunningDatabase;
}

export function listCases({ store }: RunningDatabase): TransactionCase[] {
  const locks: TransactionCase['lock'][] =
    store === 'postgres' ? ['transaction lock', 'lease'] : ['lease'];
  return locks.flatMap((lock) =>
    (['killed', 'frozen'] as const).flatMap((fault) =>
      [false, true].map((isInStatement) => {
        const name = `${fault} ${isInStatement ? 'within a statement' : 'between statements'}, under a ${lock}`;
        return { name, lock, fault, isInStatement };
      }),
    ),
  );
}

/**
 * Starts the holder's process. Returns a function that runs the case and reports how long the
 * successor took to commit.
 */
export async function prepareCase(
  setup: Setup,
  { lock, fault, isInStatement }: TransactionCase,
): Promise<() => Promise<number>> {
  const { context, database } = setup;
  const notes = await openNotes(setup);
  const holdfast = await notes.guard({ log, ...releaseOption(context) });
  context.cleanup(() => holdfast.close());
  // A transaction lock has no lease that could expire, so the server can't tell that the holder is
  // frozen until the slow statement finishes.
  const awaitsStatement = lock === 'transaction lock' && fault === 'frozen' && isInStatement;
  const seconds = awaitsStatement ? SHORT_STATEMENT_SECONDS : LONG_STATEMENT_SECONDS;
  const options = lock === 'lease' ? { ttl: DEFAULT_TTL_MS } : {};
  const { name, child } = await startHolder(setup, {
    options,
    seconds: isInStatement ? seconds : 0,
    isGuarded: true,
  });
  return async () => {
    await begin(child);
    if (isInStatement) await eventually(() => database.isRunning(name), 'the slow statement');
    child.kill(fault === 'killed' ? 'SIGKILL' : 'SIGSTOP');
    const succeeding = holdfast.withLock(name, (tx) => notes.write(tx, name, 'successor'), options);
    succeeding.catch(() => {});
    if (awaitsStatement)
      await eventually(async () => !(await database.isRunning(name)), 'the end of the statement');
    const ms = await measure(succeeding, BOUND_MS);
    if (fault === 'frozen') assert.match(await wake(child), /^failed/);
    else await eventually(() => child.signalCode === 'SIGKILL', 'the death of the holder');
    const stored = await notes.readAll();
    assert.deepEqual([stored[name], stored[`${name} trace`]], ['successor', undefined]);
    return ms;
  };
}

/**
 * Starts an unguarded holder. Returns a function that runs the control and reports whether the
 * successor was stuck until the holder resumed and committed.
 */
export async function prepareControl(setup: Setup): Promise<() => Promise<boolean>> {
  const notes = await openNotes(setup);
  const locks = await connect(setup.database.url, { log });
  setup.context.cleanup(() => locks.close());
  const { name, child } = await startHolder(setup, { options: {}, seconds: 0, isGuarded: false });
  return async () => {
    await begin(child);
    child.kill('SIGSTOP');
    await locks.acquire(name, { waitTimeout: 2 * BOUND_MS });
    const writing = notes.transaction(async (tx) => await notes.write(tx, name, 'successor'));
    const isStuck = await Promise.race([writing.then(() => false), pause(BOUND_MS / 2, true)]);
    await wake(child);
    await within(writing, 'the successor of the control');
    return isStuck && (await notes.readAll())[`${name} trace`] === 'holder';
  };
}

async function openNotes({ context, database }: Setup): Promise<Notes> {
  const notes = await (await STORES[database.store]()).open(database.url);
  context.cleanup(() => notes.close());
  return notes;
}

async function startHolder(
  { context, database: { store, url } }: Setup,
  rest: Pick<HolderPlan, 'options' | 'seconds' | 'isGuarded'>,
) {
  const plan: HolderPlan = { store, url, name: randomUUID(), ...rest };
  const starting = startChild(context, new URL('./holder.ts', import.meta.url), [
    JSON.stringify(plan),
  ]);
  const [child] = await within(starting, 'the holder', START_MS_MAX);
  return { name: plan.name, child: child.removeAllListeners('exit') };
}

async function begin(child: ChildProcess): Promise<void> {
  assert.equal(await within(ask(child, 'begin'), 'the transaction', START_MS_MAX), 'holding');
}

function wake(child: ChildProcess): Promise<string> {
  const response = ask<string>(child, 'commit');
  child.kill('SIGCONT');
  return within(response, 'the thawed holder');
}
