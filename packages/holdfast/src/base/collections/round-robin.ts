/**
 * A fair queue. Groups take turns, and so do the members within each group, so one busy member or
 * group can't starve the others. Each member's items stay in FIFO order.
 */

/** Selects the queue that an item joins. */
export interface QueueKey {
  /**
   * Optional levels above the group, outermost first. Divisions also take turns, regardless of how
   * many groups each one has.
   */
  readonly divisions?: readonly string[] | undefined;
  readonly group: string;
  readonly member: object;
}

/** If all items use this key, a `RoundRobin` is a plain FIFO queue that also supports removal. */
export const IN_ORDER: QueueKey = { group: '', member: {} };

/** A queued item. */
export interface Entry<Item> {
  readonly item: Item;
  /** Undefined once the entry leaves the queue. */
  queue: MemberQueue<Item> | undefined;
  previous: Entry<Item> | undefined;
  next: Entry<Item> | undefined;
}

/** A non-empty division, group, or member. */
interface Branch {
  readonly name: unknown;
  readonly parent: Parent;
}

interface Parent {
  /** In serving order: the first branch is served next. */
  readonly branches: Map<unknown, Branch>;
}

/** A linked list, because items can be removed from the middle. */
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

  /** Takes the next item from a specific group, without affecting whose turn is next. */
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

  /** Removes an item, if it's still queued. */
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

/** Returns the branch at the end of a path, creating any missing branches along the way. */
function createPath(root: Parent, names: readonly string[]): Parent {
  let parent = root;
  for (const name of names) {
    const branch = parent.branches.get(name) ?? { name, parent, branches: new Map() };
    parent.branches.set(name, branch);
    parent = branch as Branch & Parent;
  }
  return parent;
}

/** Removes a branch, along with any ancestors that it leaves empty. */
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

/** Also clears the entry's links, so that holding on to it doesn't keep later entries in memory. */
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
