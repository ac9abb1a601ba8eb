/**
 * An ordered list with O(1) `add` and `delete`. Unlike a long-lived `Set`, it doesn't create
 * garbage in V8's old generation.
 */
export interface Link<T> {
  readonly value: T;
  previous: Link<T> | undefined;
  next: Link<T> | undefined;
}

export class LinkedList<T> {
  #first: Link<T> | undefined;
  #last: Link<T> | undefined;

  get first(): Link<T> | undefined {
    return this.#first;
  }

  add(value: T): Link<T> {
    const link = { value, previous: this.#last, next: undefined };
    if (this.#last) this.#last.next = link;
    else this.#first = link;
    this.#last = link;
    return link;
  }

  /** Returns false if the link was already deleted. */
  delete(link: Link<T>): boolean {
    const { previous, next } = link;
    if (!previous && this.#first !== link) return false;
    if (previous) previous.next = next;
    else this.#first = next;
    if (next) next.previous = previous;
    else this.#last = previous;
    link.previous = link.next = undefined;
    return true;
  }

  /** Removes each value and passes it to `use`, which may safely add or delete other values. */
  drain(use: (value: T) => void): void {
    for (let link = this.#first; link; link = this.#first) {
      this.delete(link);
      use(link.value);
    }
  }
}
