/** Overrides a backend's behavior so that a control can inject a bug. */
import type {
  Backend,
  Operation,
  Result,
  SessionId,
} from '../../packages/holdfast/src/backend/contract.ts';
import { BackendWrapper } from '../../packages/holdfast/src/testing/backend-wrapper.ts';

export function override(backend: Backend, methods: Partial<Backend>): Backend {
  return Object.assign(new BackendWrapper(backend), methods);
}

export function changeOperations(
  backend: Backend,
  change: (operation: Operation) => Operation,
): Backend {
  return override(backend, {
    apply: (batch) => backend.apply({ ...batch, operations: batch.operations.map(change) }),
  });
}

export function changeResults(
  backend: Backend,
  change: (result: Result, operation: Operation) => Result,
): Backend {
  return override(backend, {
    apply: async (batch) =>
      (await backend.apply(batch)).map((result, at) => change(result, batch.operations[at]!)),
  });
}

/**
 * Plants a bug where the backend only recognizes a duplicate of the latest batch, and applies older
 * batches again.
 */
export function ignoreNumbers(backend: Backend): Backend {
  const last = new Map<SessionId, { readonly given: number; readonly number: number }>();
  return override(backend, {
    apply(batch) {
      const before = last.get(batch.session) ?? { given: 0, number: 0 };
      const number = before.given === batch.number ? before.number : before.number + 1;
      last.set(batch.session, { given: batch.number, number });
      return backend.apply({ ...batch, number });
    },
  });
}
