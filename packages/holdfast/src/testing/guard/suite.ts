/**
 * The guard conformance suite, which works with any test runner. It doesn't test durability when
 * the resource crashes.
 */

import { openMemoryBackend } from '../../backend/memory.ts';
import { connect } from '../../client/client.ts';
import { invalidArgument } from '../../model/errors.ts';
import type { SuiteCase } from '../suite-case.ts';
import { within } from '../waiting.ts';
import { CALL_CASES } from './call-cases.ts';
import { FENCING_CASES } from './fencing-cases.ts';
import { type Case, Scene } from './scene.ts';
import type { GuardSubject } from './subject.ts';

const CASES = [...FENCING_CASES, ...CALL_CASES];
/** The suite has its own timeout, because not every test runner enforces one. */
const STEP_MS_MAX = 45_000;

/**
 * Returns the conformance tests for a guard. Run them sequentially. Throws `invalid-argument` if
 * `create` is missing or `lacks` is invalid.
 * @beta
 */
export function guardSuite<Handle>(subject: GuardSubject<Handle>): SuiteCase[] {
  checkSubject(subject);
  const applicable = CASES.filter(
    ({ needs = [] }) => !needs.some((feature) => subject.lacks?.[feature]),
  );
  return applicable.map((one) => ({ name: one.name, run: () => runCase(one, subject) }));
}

function checkSubject<Handle>(subject: GuardSubject<Handle>): void {
  if (typeof subject?.create !== 'function')
    throw invalidArgument('guardSuite requires `create`, a function that returns a fixture.');
  const features = new Set<string>(CASES.flatMap(({ needs = [] }) => needs));
  for (const [feature, reason] of Object.entries(subject.lacks ?? {})) {
    if (features.has(feature) && typeof reason === 'string' && reason) continue;
    throw invalidArgument(
      `lacks.${feature} is invalid: expected a reason (a nonempty string) for one of these features: ${[...features].join(', ')}.`,
    );
  }
}

async function runCase<Handle>({ run }: Case, subject: GuardSubject<Handle>): Promise<void> {
  const fixture = await inTime(subject.create());
  const backend = openMemoryBackend();
  const scene = new Scene(
    await connect(backend),
    fixture as Scene['fixture'],
    !subject.lacks?.sharing,
  );
  const steps = [
    () => scene.open().then(() => run(scene)),
    () => scene.closeGuards(),
    () => scene.locks.close(),
    () => backend.close(),
    async () => fixture.close?.(),
  ];
  const errors: unknown[] = [];
  for (const step of steps) await inTime<unknown>(step()).catch((error) => errors.push(error));
  if (errors.length > 0) throw errors[0];
}

function inTime<T>(step: Promise<T>): Promise<T> {
  return within(step, 'the guard, which seems to be stuck', STEP_MS_MAX);
}
