/** Changes the behaviour of an engine from outside, to plant a bug for a control. */
import type {
  Engine,
  Operation,
  Result,
  SessionId,
} from '../../packages/holdfast/src/engine/contract.ts';
import { EngineWrapper } from '../../packages/holdfast/src/testing/engine-wrapper.ts';

export function override(engine: Engine, methods: Partial<Engine>): Engine {
  return Object.assign(new EngineWrapper(engine), methods);
}

export function changeOperations(
  engine: Engine,
  change: (operation: Operation) => Operation,
): Engine {
  return override(engine, {
    apply: (batch) => engine.apply({ ...batch, operations: batch.operations.map(change) }),
  });
}

export function changeResults(
  engine: Engine,
  change: (result: Result, operation: Operation) => Result,
): Engine {
  return override(engine, {
    apply: async (batch) =>
      (await engine.apply(batch)).map((result, at) => change(result, batch.operations[at]!)),
  });
}

/** Recognizes only a copy of the batch that has arrived last, and applies any other one. */
export function ignoreNumbers(engine: Engine): Engine {
  const last = new Map<SessionId, { readonly given: number; readonly number: number }>();
  return override(engine, {
    apply(batch) {
      const before = last.get(batch.session) ?? { given: 0, number: 0 };
      const number = before.given === batch.number ? before.number : before.number + 1;
      last.set(batch.session, { given: batch.number, number });
      return engine.apply({ ...batch, number });
    },
  });
}
