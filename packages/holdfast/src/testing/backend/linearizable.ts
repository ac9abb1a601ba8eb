/**
 * A linearizability checker. It searches for an order in which every operation takes effect at a
 * single point between its call and its return, and produces the observed result.
 *
 * It uses Wing and Gong's algorithm with Lowe's cache of visited states. The search repeatedly
 * picks an operation that was called before any remaining operation returned, and backtracks when
 * none fits. With `partition`, each key is searched separately. An operation with an unknown
 * outcome may take effect at any time after its call, or never.
 *
 * With `revision`, the search rarely backtracks. Operations that have a revision must occur in
 * revision order, so only operations with an unknown outcome are tried in several positions.
 */
import { seededRandom } from '../../base/random.ts';

/** One operation as observed by its caller. */
export interface Operation<Input, Output> {
  readonly input: Input;
  /** The response, or `undefined` if the outcome is unknown. */
  readonly output?: Output;
  readonly callMs: number;
  /** When the response arrived. Ignored if the outcome is unknown. */
  readonly returnMs: number;
}

/** The sequential specification of the operations. */
export interface SequentialModel<State, Input, Output> {
  readonly initial: State;
  /**
   * Returns the next state, or `undefined` if the operation can't produce `output` from this state.
   */
  step(state: State, input: Input, output: Output | undefined): State | undefined;
  /** Identifies a state: equal states must have equal keys. */
  key(state: State): string;
  /** Groups the operations. Operations of different groups must be independent. */
  partition?(input: Input): string;
  /**
   * True if every write replaces the whole state. The search then drops a write with an unknown outcome
   * unless the next operation needs it, which makes it much faster.
   */
  readonly replaces?: boolean;
  /**
   * Extracts the store's revision from a response, if any. Every write must have a unique revision.
   */
  revision?(output: Output): number | undefined;
}

export type Linearization<Input, Output> =
  | { readonly linearizable: true; readonly order: readonly Operation<Input, Output>[] }
  | {
      readonly linearizable: false;
      /**
       * The longest valid order that was found, and the operations that could not be added to it.
       */
      readonly order: readonly Operation<Input, Output>[];
      readonly stuck: readonly Operation<Input, Output>[];
    };

export function checkLinearizable<State, Input, Output>(
  history: readonly Operation<Input, Output>[],
  model: SequentialModel<State, Input, Output>,
): Linearization<Input, Output> {
  const order: Operation<Input, Output>[] = [];
  for (const part of partition(history, model)) {
    const result = new Search(part, model).run();
    if (!result.linearizable) return result;
    order.push(...result.order);
  }
  return { linearizable: true, order };
}

function partition<State, Input, Output>(
  history: readonly Operation<Input, Output>[],
  model: SequentialModel<State, Input, Output>,
): readonly Operation<Input, Output>[][] {
  if (!model.partition) return [[...history]];
  const parts = new Map<string, Operation<Input, Output>[]>();
  for (const operation of history) {
    const name = model.partition(operation.input);
    const part = parts.get(name);
    if (part) part.push(operation);
    else parts.set(name, [operation]);
  }
  return [...parts.values()];
}

interface Frame<State> {
  readonly state: State;
  /** The state before the last operation, if that operation had an unknown outcome. */
  readonly stateIfSkipped: State | undefined;
  /** Operations that may come next. `tried` of them have been tried. */
  readonly candidates: readonly number[];
  tried: number;
}

class Search<State, Input, Output> {
  readonly #operations: readonly Operation<Input, Output>[];
  readonly #model: SequentialModel<State, Input, Output>;
  readonly #revisions: readonly (number | undefined)[];
  /** The remaining operations, sorted by call time. */
  readonly #remaining: Links;
  /** The remaining operations with a revision, the lowest first. */
  readonly #byRevision: Links;
  readonly #visited = new Set<string>();
  readonly #hashes: readonly (readonly [number, number])[];
  /** A Zobrist hash of the set of taken operations: the XOR of a random 64-bit number for each. */
  #takenHash: readonly [number, number] = [0, 0];
  /** The taken operations, in order. */
  readonly #order: number[] = [];
  #longest: readonly number[] = [];
  #knownLeft: number;

  constructor(
    operations: readonly Operation<Input, Output>[],
    model: SequentialModel<State, Input, Output>,
  ) {
    this.#operations = [...operations].sort((a, b) => a.callMs - b.callMs);
    this.#model = model;
    this.#revisions = this.#operations.map(({ output }) =>
      output === undefined ? undefined : model.revision?.(output),
    );
    const all = [...this.#operations.keys()];
    this.#remaining = new Links(all);
    this.#byRevision = new Links(
      all
        .filter((i) => this.#revisions[i] !== undefined)
        .sort((a, b) => this.#revisions[a]! - this.#revisions[b]!),
    );
    const random = seededRandom(operations.length);
    const word = (): number => random.integer(0, 2 ** 32);
    this.#hashes = all.map(() => [word(), word()]);
    this.#knownLeft = this.#operations.filter(isKnown).length;
  }

  run(): Linearization<Input, Output> {
    const frames = [this.#frame(this.#model.initial, undefined)];
    while (this.#knownLeft > 0) {
      const frame = frames.at(-1);
      if (!frame) return this.#failure();
      const index = frame.candidates[frame.tried++];
      if (index === undefined) {
        frames.pop();
        if (frames.length > 0) this.#untake();
        continue;
      }
      const state = this.#step(frame, index);
      if (state === undefined) continue;
      this.#take(index);
      const stateIfSkipped = isKnown(this.#operations[index]!) ? undefined : frame.state;
      if (this.#isNew(state, stateIfSkipped)) frames.push(this.#frame(state, stateIfSkipped));
      else this.#untake();
    }
    return { linearizable: true, order: this.#order.map((index) => this.#operations[index]!) };
  }

  #frame(state: State, stateIfSkipped: State | undefined): Frame<State> {
    return { state, stateIfSkipped, candidates: this.#candidates(), tried: 0 };
  }

  /**
   * Returns the state after an operation, or `undefined` if it does not fit. With `replaces`, also prunes the branch if
   * the previous operation has an unknown outcome and this one does not depend on it.
   */
  #step({ state, stateIfSkipped }: Frame<State>, index: number): State | undefined {
    const { input, output } = this.#operations[index]!;
    const model = this.#model;
    const next = model.step(state, input, output);
    if (!model.replaces || stateIfSkipped === undefined || next === undefined) return next;
    const otherwise = model.step(stateIfSkipped, input, output);
    if (otherwise === undefined) return next;
    // If this outcome is unknown, too, keep the branch only if the previous operation changes the resulting state.
    return output === undefined && model.key(next) !== model.key(otherwise) ? next : undefined;
  }

  /**
   * Operations that were called before any open operation returned, except those whose revision is above the lowest
   * remaining one.
   */
  #candidates(): readonly number[] {
    const next = this.#byRevision.first;
    const lowest = (next === undefined ? undefined : this.#revisions[next]) ?? Infinity;
    const open: number[] = [];
    let firstReturn = Infinity;
    // The list is sorted by call time, so the loop stops at the first call after the earliest return.
    for (const index of this.#remaining) {
      const operation = this.#operations[index]!;
      if (operation.callMs > firstReturn) break;
      if (isKnown(operation)) firstReturn = Math.min(firstReturn, operation.returnMs);
      if ((this.#revisions[index] ?? lowest) <= lowest) open.push(index);
    }
    const known = open.filter((i) => isKnown(this.#operations[i]!));
    return [...known, ...open.filter((i) => !isKnown(this.#operations[i]!))];
  }

  #take(index: number): void {
    this.#remaining.remove(index);
    this.#byRevision.remove(index);
    this.#toggleHash(index);
    this.#order.push(index);
    if (isKnown(this.#operations[index]!)) this.#knownLeft--;
  }

  #untake(): void {
    // Recorded only when backtracking, so that a search without backtracking copies nothing.
    if (this.#order.length > this.#longest.length) this.#longest = [...this.#order];
    const index = this.#order.pop()!;
    this.#byRevision.restore(index);
    this.#remaining.restore(index);
    this.#toggleHash(index);
    if (isKnown(this.#operations[index]!)) this.#knownLeft++;
  }

  #toggleHash(index: number): void {
    const [a, b] = this.#hashes[index]!;
    this.#takenHash = [this.#takenHash[0] ^ a, this.#takenHash[1] ^ b];
  }

  #isNew(state: State, stateIfSkipped: State | undefined): boolean {
    const model = this.#model;
    const before = model.replaces && stateIfSkipped !== undefined ? model.key(stateIfSkipped) : '';
    const name = `${this.#takenHash.join()}/${model.key(state)}/${before}`;
    if (this.#visited.has(name)) return false;
    this.#visited.add(name);
    return true;
  }

  #failure(): Linearization<Input, Output> {
    const taken = new Set(this.#longest);
    const order = this.#longest.map((index) => this.#operations[index]!);
    const stuck = this.#operations.filter((one, i) => isKnown(one) && !taken.has(i));
    return { linearizable: false, order, stuck };
  }
}

/**
 * A doubly linked list with O(1) `remove`, and O(1) `restore` in reverse order ("dancing links").
 */
class Links {
  readonly #next = new Map<number, number>();
  readonly #previous = new Map<number, number>();

  /** -1 is the sentinel at both ends. */
  constructor(members: readonly number[]) {
    let last = -1;
    for (const member of [...members, -1]) {
      this.#next.set(last, member);
      this.#previous.set(member, last);
      last = member;
    }
  }

  get first(): number | undefined {
    const first = this.#next.get(-1)!;
    return first < 0 ? undefined : first;
  }

  remove(member: number): void {
    const next = this.#next.get(member);
    const previous = this.#previous.get(member);
    if (next === undefined || previous === undefined) return;
    this.#next.set(previous, next);
    this.#previous.set(next, previous);
  }

  /** Undoes the last `remove`. */
  restore(member: number): void {
    const next = this.#next.get(member);
    const previous = this.#previous.get(member);
    if (next === undefined || previous === undefined) return;
    this.#next.set(previous, member);
    this.#previous.set(next, member);
  }

  *[Symbol.iterator](): Generator<number> {
    for (let at = this.#next.get(-1)!; at >= 0; at = this.#next.get(at)!) yield at;
  }
}

function isKnown(operation: Operation<unknown, unknown>): boolean {
  return operation.output !== undefined;
}
