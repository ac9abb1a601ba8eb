/**
 * Checks that jobs don't leave timers, connections, or rows behind, and don't open connections that
 * they can't use.
 */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { vi } from 'vitest';
import { select } from '../../../../packages/holdfast/src/jobs/store/statements.ts';
import { nothing } from '../../database/scene.ts';
import { type Case, cases, fail, JOB, Stop, until } from '../scene.ts';

export const RESOURCE_CASES: Case[] = cases([], {
  async "a pending retry and an idle connection don't keep the process alive"({ open, holdfast }) {
    const replica = await open();
    const jobs = replica.holdfast.defineJob(JOB, fail, { backoff: '900ms' });
    await until('the worker', async () => (await holdfast.jobs.overview()).names.length > 0);
    // Freezing the replica stops its timers from firing, so every timer that it sets stays pending.
    replica.freeze();
    await jobs.enqueue(undefined, { id: 'a' });
    await until('the error', async () => (await holdfast.jobs.get(JOB, 'a'))!.error);
    await until('only background timers to be left', () => replica.foregroundTimers.size === 0);
  },
  async "close deletes the worker's row even if a renewal is in flight"({ open, own }) {
    const replica = await open();
    await replica.holdfast.defineJob(JOB, nothing).enqueueAndWait();
    const renewal = new Stop();
    let arrival: Promise<unknown> | undefined;
    replica.intercept = (text, send) => {
      if (arrival || !text.includes('"kind":"put","table":"workers"')) return send();
      // Send the request through another replica, because a real `close` can't take back a request
      // that's already on the wire.
      arrival = renewal.wait().then(() => own.tables.send(JSON.parse(text)));
      return arrival;
    };
    await renewal.reached;
    const closing = replica.holdfast.close();
    await Promise.race([closing, sleep(300)]);
    renewal.release();
    await Promise.all([arrival, closing]);
    const { namespace } = own.tables;
    assert.deepEqual(await own.tables.run([select('workers', { where: { namespace } })], {}), [[]]);
  },
  async "a serverless function doesn't open a connection to listen for a result"(scene) {
    const replica = await scene.open({ serverless: true });
    const store = replica.tables.host.requireStore();
    const connect = store.connect && vi.spyOn(store, 'connect');
    scene.holdfast.defineJob(JOB, nothing);
    await replica.holdfast.defineJob(JOB).enqueueAndWait();
    const listeners = connect?.mock.calls.flatMap(([, listener]) => listener ?? []);
    assert.deepEqual(listeners ?? [], []);
  },
});
