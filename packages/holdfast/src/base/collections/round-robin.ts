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
  readonly parent: Parent;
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
  readonly #root: Parent = { branches: new Map() };

  get isEmpty(): boolean {
    return this.#root.branches.size === 0;
  }

  add(key: QueueKey, item: Item): Entry<Item> {
    const queue = this.#queueOf(key);
    const entry: Entry<Item> = { item, queue, previous: queue.last, next: undefined };
    if (queue.last) queue.last.next = entry;
    else queue.first = entry;
    queue.last = entry;
    return entry;
  }

  next(): Item | undefined {
    return this.isEmpty ? undefined : this.#takeFrom(this.#root);
  }

  /** Takes the next item of one group, without changing which group is next. */
  nextOfGroup(key: QueueKey): Item | undefined {
    const group = this.#find(pathOf(key));
    return group && this.#takeFrom(group);
  }

  #takeFrom(parent: Parent): Item {
    let branch = takeTurn(parent);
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
    if (!queue.first) detach(queue);
  }

  #queueOf(key: QueueKey): MemberQueue<Item> {
    const { member } = key;
    const parent = createPath(this.#root, pathOf(key));
    const known = parent.branches.get(member);
    if (known) return known as MemberQueue<Item>;
    const queue = { name: member, parent, first: undefined, last: undefined };
    parent.branches.set(member, queue);
    return queue;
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

function pathOf({ divisions = [], group }: QueueKey): string[] {
  return [...divisions, `group ${group}`];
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
