/**
 * A model of a store's keys as registers, for the linearizability checker. Its operations are
 * read, write, delete, and write if the key has a given revision. Each key is checked separately.
 */
import type { SequentialModel } from '../src/testing/backend/linearizable.ts';

export type RegisterInput = { readonly key: string } & (
  | { readonly kind: 'read' | 'delete' }
  | { readonly kind: 'write'; readonly value: string }
  /** Writes only if the key's modRevision is `expected`; 0 means that the key does not exist. */
  | { readonly kind: 'write-if'; readonly value: string; readonly expected: number }
);

export interface RegisterOutput {
  /** The header's revision. */
  readonly revision: number;
  /** For a read: the value and its modRevision. */
  readonly value?: string | undefined;
  readonly modRevision?: number;
  /** For a conditional write. */
  readonly succeeded?: boolean;
}

export interface RegisterState {
  readonly value: string | undefined;
  /** 0: the key does not exist. `undefined`: last changed by an operation whose answer was lost. */
  readonly modRevision: number | undefined;
}

const GONE: RegisterState = { value: undefined, modRevision: 0 };

export const registerModel: SequentialModel<RegisterState, RegisterInput, RegisterOutput> = {
  initial: GONE,
  replaces: true,
  step: (state, input, output) => {
    switch (input.kind) {
      case 'read':
        return !output || matchesRead(state, output) ? afterRead(state, output) : undefined;
      case 'write':
        return { value: input.value, modRevision: output?.revision };
      case 'delete':
        return GONE;
      case 'write-if':
        return writeIf(state, input, output);
    }
  },
  key: ({ value, modRevision }) => `${modRevision}/${value ?? ''}`,
  partition: ({ key }) => key,
  revision: ({ revision }) => revision,
};

function matchesRead(state: RegisterState, output: RegisterOutput): boolean {
  if (state.value !== output.value) return false;
  if (state.modRevision !== undefined) return state.modRevision === (output.modRevision ?? 0);
  return (output.modRevision ?? 0) > 0;
}

/** A read reveals the revision of a write whose answer was lost. */
function afterRead(state: RegisterState, output: RegisterOutput | undefined): RegisterState {
  if (!output || state.modRevision !== undefined) return state;
  return { value: state.value, modRevision: output.modRevision };
}

function writeIf(
  state: RegisterState,
  input: Extract<RegisterInput, { kind: 'write-if' }>,
  output: RegisterOutput | undefined,
): RegisterState | undefined {
  const certain = state.modRevision !== undefined;
  const matches = state.modRevision === input.expected;
  if (!output) {
    return matches || !certain ? { value: input.value, modRevision: undefined } : state;
  }
  if (certain && matches !== output.succeeded) return undefined;
  if (!output.succeeded) return state;
  return { value: input.value, modRevision: output.revision };
}
