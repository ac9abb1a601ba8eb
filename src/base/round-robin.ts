/**
 * A queue in which the items of one member do not delay other members, and the members of one group do not
 * delay other groups: the groups are served in turn, and so are the members of each. The items of a member
 * stay in order.
 */

/** Selects the queue that an item joins. */
export interface QueueKey {
  readonly group: string;
  readonly member: object;
}

/** An item that waits. */
export interface Entry<Item> {
  readonly item: Item;
  /** Undefined when the entry has left the queue. */
  queue: MemberQueue<Item> | undefined;
  previous: Entry<Item> | undefined;
  next: Entry<Item> | undefined;
}

/** A linked list, because items may leave from the middle. */
interface MemberQueue<Item> extends QueueKey {
  first: Entry<Item> | undefined;
  last: Entry<Item> | undefined;
}

export class RoundRobin<Item> {
  readonly #members = new Map<object, MemberQueue<Item>>();
  /** The members that have items, by group. The next group stands first, and so does its next member. */
  readonly #groups = new Map<string, Set<object>>();

  get isEmpty(): boolean {
    return this.#groups.size === 0;
  }

  add({ group, member }: QueueKey, item: Item): Entry<Item> {
    let queue = this.#members.get(member);
    if (!queue) {
      queue = { group, member, first: undefined, last: undefined };
      this.#enter(queue);
    }
    const entry: Entry<Item> = { item, queue, previous: queue.last, next: undefined };
    if (queue.last) queue.last.next = entry;
    else queue.first = entry;
    queue.last = entry;
    return entry;
  }

  next(): Item | undefined {
    const [group] = this.#groups.values();
    const [member] = group ?? [];
    if (!member) return undefined;
    const queue = this.#members.get(member)!;
    const entry = queue.first!;
    unlink(entry, queue);
    // A single member has no other to take turns with.
    if (queue.first && this.#members.size === 1) return entry.item;
    this.#leave(member);
    if (group!.size > 0) {
      this.#groups.delete(queue.group);
      this.#groups.set(queue.group, group!);
    }
    if (queue.first) this.#enter(queue);
    return entry.item;
  }

  /** Removes one item. Does nothing if it has left the queue. */
  drop(entry: Entry<Item>): void {
    const { queue } = entry;
    if (!queue) return;
    unlink(entry, queue);
    if (!queue.first) this.#leave(queue.member);
  }

  /** Removes the items of a member, and returns them. */
  remove(member: object): readonly Item[] {
    const queue = this.#leave(member);
    const items: Item[] = [];
    while (queue?.first) {
      items.push(queue.first.item);
      unlink(queue.first, queue);
    }
    return items;
  }

  #enter(queue: MemberQueue<Item>): void {
    this.#members.set(queue.member, queue);
    const group = this.#groups.get(queue.group) ?? new Set();
    this.#groups.set(queue.group, group.add(queue.member));
  }

  #leave(member: object): MemberQueue<Item> | undefined {
    const queue = this.#members.get(member);
    if (!queue) return undefined;
    this.#members.delete(member);
    const group = this.#groups.get(queue.group)!;
    group.delete(member);
    if (group.size === 0) this.#groups.delete(queue.group);
    return queue;
  }
}

/** Clears the links, so that an entry does not keep later ones in memory. */
function unlink<Item>(entry: Entry<Item>, queue: MemberQueue<Item>): void {
  const { previous, next } = entry;
  if (previous) previous.next = next;
  else queue.first = next;
  if (next) next.previous = previous;
  else queue.last = previous;
  entry.queue = undefined;
  entry.previous = undefined;
  entry.next = undefined;
}

/** Serves queues in turn: `queues` is changed so that the next one stands first. */
export function nextOfAll<Item>(queues: RoundRobin<Item>[]): Item | undefined {
  for (const queue of [...queues]) {
    queues.push(queues.shift()!);
    const item = queue.next();
    if (item !== undefined) return item;
  }
  return undefined;
}
