/**
 * A queue in which the items of one member do not delay other members, and the members of one group do not
 * delay other groups: the groups are served in turn, and so are the members of each. The items of a member
 * stay in order.
 */

/** Selects the queue that an item joins. */
export interface QueueKey {
  /** The levels above the group, outermost first. Divisions are served in turn, too, however many groups each has. */
  readonly divisions?: readonly string[] | undefined;
  readonly group: string;
  readonly member: object;
}

/** If all items use this key, a `RoundRobin` is a plain FIFO queue that also supports removal. */
export const IN_ORDER: QueueKey = { group: '', member: {} };

/** An item that waits. */
export interface Entry<Item> {
  readonly item: Item;
  /** Undefined when the entry has left the queue. */
  queue: MemberQueue<Item> | undefined;
  previous: Entry<Item> | undefined;
  next: Entry<Item> | undefined;
}

/** A division, a group or a member that has items. */
interface Branch {
  readonly name: unknown;
  parent: Parent;
}

interface Parent {
  /** In serving order: the first branch is served next. */
  readonly branches: Map<unknown, Branch>;
}

/** A linked list, because items may leave from the middle. */
interface MemberQueue<Item> extends Branch {
  first: Entry<Item> | undefined;
  last: Entry<Item> | undefined;
}

export class RoundRobin<Item> {
  readonly #members = new Map<unknown, MemberQueue<Item>>();
  readonly #root: Parent = { branches: new Map() };

  /** For each paused group: the parent that holds its branch meanwhile. */
  #paused: Map<string, Parent> | undefined;

  /** Whether `next` has nothing to return. Paused groups may still have items. */
  get isEmpty(): boolean {
    return this.#root.branches.size === 0;
  }

  /**
   * `next` skips the items of the group, including those added later, until the returned function is called. The group
   * must not be paused already.
   */
  pause({ divisions = [], group }: QueueKey): () => void {
    const aside: Parent = { branches: new Map() };
    const name = `group ${group}`;
    this.#paused ??= new Map();
    this.#paused.set(group, aside);
    const parent = this.#find(divisions);
    const branch = parent?.branches.get(name);
    if (branch) move(branch, aside);
    return () => {
      this.#paused!.delete(group);
      const present = aside.branches.get(name);
      if (present) move(present, createPath(this.#root, divisions));
    };
  }

  add(key: QueueKey, item: Item): Entry<Item> {
    const queue = this.#members.get(key.member) ?? this.#enter(key);
    const entry: Entry<Item> = { item, queue, previous: queue.last, next: undefined };
    if (queue.last) queue.last.next = entry;
    else queue.first = entry;
    queue.last = entry;
    return entry;
  }

  next(): Item | undefined {
    if (this.isEmpty) return undefined;
    let branch = takeTurn(this.#root);
    while (isParent(branch)) branch = takeTurn(branch);
    const entry = (branch as MemberQueue<Item>).first!;
    this.drop(entry);
    return entry.item;
  }

  /** Removes one item. Does nothing if it has left the queue. */
  drop(entry: Entry<Item>): void {
    const { queue } = entry;
    if (!queue) return;
    unlink(entry, queue);
    if (!queue.first) this.#leave(queue);
  }

  /** Removes the items of a member, and returns them. */
  remove(member: object): readonly Item[] {
    const queue = this.#members.get(member);
    const items: Item[] = [];
    while (queue?.first) {
      items.push(queue.first.item);
      this.drop(queue.first);
    }
    return items;
  }

  #enter({ divisions = [], group, member }: QueueKey): MemberQueue<Item> {
    const aside = this.#paused?.get(group);
    const parent = createPath(aside ?? this.#root, [...(aside ? [] : divisions), `group ${group}`]);
    const queue = { name: member, parent, first: undefined, last: undefined };
    parent.branches.set(member, queue);
    this.#members.set(member, queue);
    return queue;
  }

  #leave(queue: MemberQueue<Item>): void {
    this.#members.delete(queue.name);
    detach(queue);
  }

  #find(names: readonly string[]): Parent | undefined {
    let parent: Parent | undefined = this.#root;
    for (const name of names) parent = parent?.branches.get(name) as Parent | undefined;
    return parent;
  }
}

/** Returns the branch at the end of a path, and creates those that are missing. */
function createPath(root: Parent, names: readonly string[]): Parent {
  let parent = root;
  for (const name of names) {
    const branch = parent.branches.get(name) ?? { name, parent, branches: new Map() };
    parent.branches.set(name, branch);
    parent = branch as Branch & Parent;
  }
  return parent;
}

/** Removes a branch, and each ancestor that becomes empty. */
function detach(first: Branch): void {
  for (let branch: Branch | Parent = first; 'parent' in branch; branch = branch.parent) {
    branch.parent.branches.delete(branch.name);
    if (branch.parent.branches.size > 0) return;
  }
}

function move(branch: Branch, parent: Parent): void {
  detach(branch);
  branch.parent = parent;
  parent.branches.set(branch.name, branch);
}

function isParent(branch: Branch): branch is Branch & Parent {
  return 'branches' in branch;
}

/** Returns the next branch, and moves it to the end. */
function takeTurn({ branches }: Parent): Branch {
  const branch = branches.values().next().value!;
  if (branches.size > 1) {
    branches.delete(branch.name);
    branches.set(branch.name, branch);
  }
  return branch;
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

/** Serves queues in turn. Rotates `queues`, so that the next call starts with the following queue. */
export function nextOfAll<Item>(queues: RoundRobin<Item>[]): Item | undefined {
  for (const queue of [...queues]) {
    queues.push(queues.shift()!);
    const item = queue.next();
    if (item !== undefined) return item;
  }
  return undefined;
}
