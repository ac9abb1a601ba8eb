/** Whatever a callback throws, the call or job fails normally, and the worker keeps running. */
import assert from 'node:assert/strict';
import { HOSTILE_VALUES } from '#support/thrown-values.ts';
import { fails } from '../../database/scene.ts';
import { type Case, cases, fail, JOB } from '../scene.ts';

const IDS = Object.keys(HOSTILE_VALUES);
// Retries would only repeat the same failure.
const NO_RETRIES = { retries: 0 };

function throwHostile(id: string): never {
  throw HOSTILE_VALUES[id]!();
}

export const THROWN_VALUE_CASES: Case[] = cases([], {
  async 'a job that throws an unprintable value is marked as failed'({ holdfast, untilJob }) {
    const jobs = holdfast.defineJob(
      JOB,
      (id: string, job) =>
        job.id === id ? throwHostile(id) : job.complete(() => throwHostile(id)),
      NO_RETRIES,
    );
    const dues = IDS.flatMap((id) => [
      { id, payload: id },
      { id: `${id} in a transaction`, payload: id },
    ]);
    await jobs.enqueueMany(dues);
    for (const { id } of dues) assert.equal((await untilJob(id, 'failed')).attempts, 1);
  },
  async 'a run that throws an unprintable value is marked as failed'({ holdfast }) {
    let current = '';
    const yearly = holdfast.schedule(
      'yearly',
      '0 0 1 1 *',
      () => throwHostile(current),
      NO_RETRIES,
    );
    for (current of IDS)
      await fails(yearly.triggerAndWait({ extra: true }), 'job-failed', 'unknown');
  },
  async 'an effect is marked as in-doubt even if its error is unprintable'({
    holdfast,
    untilEffect,
  }) {
    for (const id of IDS) {
      await fails(
        holdfast.effect(id, () => throwHostile(id)),
        'in-doubt',
        'unknown',
      );
      assert.equal((await untilEffect(id, 'in-doubt')).mayStillCall, false);
    }
  },
  async 'an effect is in doubt if hadNoEffect throws or rejects'({ holdfast, own, untilEffect }) {
    const checks = { throws: fail, rejects: (async () => fail()) as never };
    for (const [id, hadNoEffect] of Object.entries(checks)) {
      await fails(holdfast.effect(id, fail, { hadNoEffect }), 'in-doubt', 'unknown');
      assert.equal((await untilEffect(id, 'in-doubt')).mayStillCall, false);
    }
    // The log has to advise returning false, because returning true would lead to duplicate calls.
    assert.equal(own.logs.filter((line) => /hadNoEffect.*return false/.test(line)).length, 2);
  },
  async 'withLock and withIdempotencyKey reject with the exact value that their callback threw'({
    open,
    locks,
  }) {
    const { holdfast } = await open({ locks });
    for (const [id, create] of Object.entries(HOSTILE_VALUES)) {
      const value = create();
      const callback = (): never => {
        throw value;
      };
      for (const call of [
        () => holdfast.withLock(id, callback),
        () => holdfast.withIdempotencyKey(id, callback),
      ])
        assert.ok(await call().catch((thrown) => thrown === value), id);
    }
  },
});
