/**
 * A linearizability checker. It searches for an order in which every operation takes effect at a
 * single point between its call and its return, and produces the observed result.
 *
 * It uses Wing and Gong's algorithm with Lowe's cache of visited states. The search repeatedly
 * picks an operation that was called before any remaining operation returned, and backtracks when
 * none fits. An operation with an unknown outcome may take effect at any time after its call, or
 * never.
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
  return new Search(history, model).run();
}

interface Frame<State> {
  readonly state: State;
  /** The operations that may come next. The first `tried` of them have already been tried. */
  readonly candidates: readonly number[];
  tried: number;
}

class Search<State, Input, Output> {
  readonly #operations: readonly Operation<Input, Output>[];
  readonly #model: SequentialModel<State, Input, Output>;
  /** The remaining operations, sorted by call time. */
  readonly #remaining: Links;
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
    const all = [...this.#operations.keys()];
    this.#remaining = new Links(all);
    const random = seededRandom(operations.length);
    const word = (): number => random.integer(0, 2 ** 32);
    this.#hashes = all.map(() => [word(), word()]);
    this.#knownLeft = this.#operations.filter(isKnown).length;
  }

  run(): Linearization<Input, Output> {
    const frames = [this.#frame(this.#model.initial)];
    while (this.#knownLeft > 0) {
      const frame = frames.at(-1);
      if (!frame) return this.#failure();
      const index = frame.candidates[frame.tried++];
      if (index === undefined) {
        frames.pop();
        if (frames.length > 0) this.#untake();
        continue;
      }
      const { input, output } = this.#operations[index]!;
      const state = this.#model.step(frame.state, input, output);
      if (state === undefined) continue;
      this.#take(index);
      if (this.#isNew(state)) frames.push(this.#frame(state));
      else this.#untake();
    }
    return { linearizable: true, order: this.#order.map((index) => this.#operations[index]!) };
  }

  #frame(state: State): Frame<State> {
    return { state, candidates: this.#candidates(), tried: 0 };
  }

  /** Returns the operations that were called before any remaining operation returned. */
  #candidates(): readonly number[] {
    const open: number[] = [];
    let firstReturn = Infinity;
    // The list is sorted by call time, so the loop stops at the first call after the earliest
    // return.
    for (const index of this.#remaining) {
      const operation = this.#operations[index]!;
      if (operation.callMs > firstReturn) break;
      if (isKnown(operation)) firstReturn = Math.min(firstReturn, operation.returnMs);
      open.push(index);
    }
    const known = open.filter((i) => isKnown(this.#operations[i]!));
    return [...known, ...open.filter((i) => !isKnown(this.#operations[i]!))];
  }

  #take(index: number): void {
    this.#remaining.remove(index);
    this.#toggleHash(index);
    this.#order.push(index);
    if (isKnown(this.#operations[index]!)) this.#knownLeft--;
  }

  #untake(): void {
    // Only save the longest order when backtracking, so that a search that never backtracks doesn't
    // have to copy it.
    if (this.#order.length > this.#longest.length) this.#longest = [...this.#order];
    const index = this.#order.pop()!;
    this.#remaining.restore(index);
    this.#toggleHash(index);
    if (isKnown(this.#operations[index]!)) this.#knownLeft++;
  }

  #toggleHash(index: number): void {
    const [a, b] = this.#hashes[index]!;
    this.#takenHash = [this.#takenHash[0] ^ a, this.#takenHash[1] ^ b];
  }

  #isNew(state: State): boolean {
    const name = `${this.#takenHash.join()}/${this.#model.key(state)}`;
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

  remove(member: number): void {
    const next = this.#next.get(member)!;
    const previous = this.#previous.get(member)!;
    this.#next.set(previous, next);
    this.#previous.set(next, previous);
  }

  /** Undoes the last `remove`. */
  restore(member: number): void {
    const next = this.#next.get(member)!;
    const previous = this.#previous.get(member)!;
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
