/** The calls with which operators list and change jobs and effects. */
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import type { DurableWaitOptions, Effects, Jobs } from '../../model/work.ts';
import { type EffectRow, reportEffect, resolveEffect } from './effect-row.ts';
import { endAttempt, type JobRow, reportJob } from './job-row.ts';
import type { Rows } from './rows.ts';
import type { Row } from './table.ts';
import { decodeValue } from './values.ts';

const WAIT_OPTIONS = { wait: true, signal: true } as const;

export function operateJobs<Tx>(rows: Rows<Tx>): Jobs {
  const moveTo =
    (state: 'open' | 'cancelled') =>
    async (id: string, options = {}) => {
      await change<Tx, JobRow>(rows, { kind: 'job', id, options }, (row) =>
        row.state === 'done'
          ? 'is done: use a new id to run it again'
          : { ...endAttempt(row, state), failures: 0 },
      );
    };
  return {
    async list(options = {}) {
      checkOptions(options, WAIT_OPTIONS);
      const found = await rows.list<JobRow>({ kind: 'job', hasFinished: true }, options);
      return found.map((row) =>
        reportJob(row.name.slice(rows.prefix.length), row, rows.clock.wall()),
      );
    },
    cancel: moveTo('cancelled'),
    restart: moveTo('open'),
  };
}

export function operateEffects<Tx>(rows: Rows<Tx>): Effects {
  const report = (row: EffectRow) =>
    reportEffect(row.name.slice(rows.prefix.length), row, rows.clock.wall());
  return {
    async list(options = {}) {
      checkOptions(options, WAIT_OPTIONS);
      return (await rows.list<EffectRow>({ kind: 'effect' }, options))
        .filter(({ isOpen }) => isOpen)
        .map(report);
    },
    async resolve(id, resolution, given = {}) {
      checkOptions(given, { ...WAIT_OPTIONS, attempts: 'number' });
      if (
        resolution !== 'call-again' &&
        resolution !== 'abandon' &&
        !('answer' in Object(resolution))
      )
        throw invalidArgument(`expected 'call-again', 'abandon' or { answer } as the resolution`);
      let { attempts, ...options } = given;
      await change<Tx, EffectRow>(rows, { kind: 'effect', id, options }, (row) => {
        // A transaction that is repeated must not decide a later attempt.
        attempts ??= row.attempts;
        if (attempts !== row.attempts) return 'has had another attempt: look at it again';
        return (
          resolveEffect(row, resolution, rows.clock.wall()) ??
          `is not in doubt: its state is ${row.isOpen ? report(row).state : row.state}`
        );
      });
    },
    async lateAnswers(id, options = {}) {
      const { late = {} } = await change<Tx, EffectRow>(
        rows,
        { kind: 'effect', id, options },
        (row) => row,
      );
      return Object.values(late).map(decodeValue);
    },
  };
}

/** `decide` returns the next row, or the reason for a refusal. Errors: `not-found`, `conflict`. */
async function change<Tx, R extends Row>(
  rows: Rows<Tx>,
  { kind, id, options }: { kind: R['kind']; id: string; options: DurableWaitOptions },
  decide: (row: R) => R | string,
): Promise<R> {
  checkOptions(options, WAIT_OPTIONS);
  const decision = rows.createWriteId();
  const outcome = await rows.update<R, R | string>({ kind, id }, options, async ({ row, save }) => {
    if (!row) throw new HoldfastError('not-found', `there is no ${kind} "${id}"`);
    const next = row.decision === decision ? row : decide(row);
    return typeof next === 'string' || next === row ? next : await save({ ...next, decision });
  });
  if (typeof outcome !== 'string') return outcome;
  throw new HoldfastError('conflict', `the ${kind} "${id}" ${outcome}`);
}
