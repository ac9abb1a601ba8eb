/**
 * A deterministic simulation of a group that runs one algorithm. The same setup and seed always
 * produce the same events in the same order. You'd normally run it with
 * `packages/simulator/src/simulate.ts`, but you can also step through it and inject faults
 * yourself.
 */
import { type Random, seededRandom } from '../../../holdfast/src/base/random.ts';
import type { Input, Message, Output } from '../machine.ts';
import { EventQueue } from './event-queue.ts';
import type { GroupEvent, Observer } from './events.ts';
import { Host, type HostEvent } from './host.ts';
import { LOST, type Network } from './network.ts';
import { isInRange } from './places.ts';
import type { Fault, Setup } from './setup.ts';

export type WorldEvent =
  | HostEvent
  | { readonly type: 'resume'; readonly member: number; readonly atMs: number }
  | {
      readonly type: 'effect';
      readonly member: number;
      readonly entry: number;
      readonly token: number | undefined;
      readonly sentAtMs: number;
    };

/** Totals for everything that the members have sent and stored so far. */
export interface Traffic {
  readonly messages: number;
  readonly transmissions: number;
  readonly bytes: number;
  readonly durableWrites: number;
}

const MESSAGE_BYTES = 16;

export class World {
  readonly hosts: readonly Host[];
  readonly traffic: { -readonly [name in keyof Traffic]: number } = {
    messages: 0,
    transmissions: 0,
    bytes: 0,
    durableWrites: 0,
  };
  /** The time of the last event. */
  nowMs = 0;
  /** The number of events so far. */
  events = 0;
  entries = 0;
  readonly #setup: Setup;
  readonly #observer: Observer;
  readonly #queue = new EventQueue<WorldEvent>();
  readonly #network: Network;
  readonly #workloadRandom: Random;
  readonly #resourceRandom: Random;
  readonly #requesters: readonly number[];
  /** The faults that haven't happened yet, in time order. */
  readonly #faults: Fault[];
  #turn = 0;
  /** Which side of the partition each member is on, if there's a partition. */
  #sides: readonly number[] | undefined;
  /** The highest token that the resource has seen. */
  #mark: number | undefined;

  constructor(setup: Setup, observer: Observer) {
    this.#setup = setup;
    this.#observer = observer;
    // Use a separate random stream for each purpose, so that adding a fault or a delay doesn't
    // change the rest of the run.
    const random = seededRandom(setup.seed);
    this.#network = setup.medium(setup.members, random.fork());
    this.#workloadRandom = random.fork();
    this.#resourceRandom = random.fork();
    const clocks = random.fork();
    const drift = setup.drift ?? 0;
    this.hosts = Array.from({ length: setup.members }, (_, id) => {
      return new Host(id, random.fork(), 1 + drift * (2 * clocks.next() - 1));
    });
    this.#requesters = setup.workload.requesters ?? this.hosts.map(({ id }) => id);
    this.#faults = [...(setup.faults ?? [])].sort((a, b) => a.atMs - b.atMs);
    for (const host of this.hosts) this.#start(host);
    this.#requestFirst();
  }

  /** The time of the next event, or infinity. */
  get nextMs(): number {
    return Math.min(this.#queue.nextMs, this.#faults[0]?.atMs ?? Number.POSITIVE_INFINITY);
  }

  /** The total time that a shared channel has been in use. */
  get channelMs(): number {
    return this.#network.busyMs?.() ?? 0;
  }

  /** Handles the next event. Returns false if there is none. */
  step(): boolean {
    const fault = this.#faults[0];
    if (fault && fault.atMs < this.#queue.nextMs) {
      this.#faults.shift();
      this.#applyFault(fault);
      return true;
    }
    const event = this.#queue.pop();
    if (!event) return false;
    this.nowMs = this.#queue.nowMs;
    this.events++;
    switch (event.type) {
      case 'effect':
        this.#reachResource(event);
        break;
      case 'resume':
        if (this.hosts[event.member]!.busyUntilMs === event.atMs) this.#resume(event.member);
        break;
      default:
        this.#reach(this.hosts[event.member]!, event);
    }
    return true;
  }

  /**
   * Adds a fault to a run in progress. A fault always happens after any other events at the same
   * time. If you inject it once those events have run, you get the same run as if it had been in
   * the setup.
   */
  inject(fault: Fault): void {
    const later = this.#faults.findIndex(({ atMs }) => atMs > fault.atMs);
    this.#faults.splice(later < 0 ? this.#faults.length : later, 0, fault);
  }

  #applyFault(fault: Fault): void {
    this.nowMs = Math.max(this.nowMs, fault.atMs);
    this.events++;
    this.#emit({ atMs: this.nowMs, type: 'fault', fault });
    switch (fault.type) {
      case 'crash':
        this.#crash(this.hosts[fault.member]!);
        break;
      case 'restart':
        this.#restart(this.hosts[fault.member]!, fault.memory);
        break;
      case 'pause': {
        const host = this.hosts[fault.member]!;
        if (!host.isRunning) break;
        if (fault.clock === 'stops') host.stoppedMs += fault.forMs;
        this.#keepBusy(host, this.nowMs + fault.forMs);
        this.#observer.inspect?.(host, this.nowMs);
        break;
      }
      case 'delay':
        this.hosts[fault.member]!.delayedUntilMs = this.nowMs + fault.forMs;
        break;
      case 'partition':
        this.#sides = fault.groups.length === 0 ? undefined : sidesOf(fault.groups, this.hosts);
    }
  }

  // Processes

  #start(host: Host): void {
    const { id, random, starts } = host;
    const findNeighbors = (): number[] =>
      this.hosts
        .filter((other) => other !== host && other.isRunning && this.#canReach(id, other.id))
        .map((other) => other.id);
    const self = { id, members: this.hosts.length, random, incarnation: starts, findNeighbors };
    host.state = this.#setup.algorithm.start(self, host.record);
    host.starts++;
    host.isRunning = true;
    this.#handle(host, { type: 'start' });
    this.#readInbox(host);
  }

  #crash(host: Host): void {
    this.#leave(host, 'crashed');
    host.crash();
  }

  #restart(host: Host, memory: 'kept' | 'lost'): void {
    if (host.isRunning) return;
    if (memory === 'lost') host.record = undefined;
    this.#start(host);
    this.#requestLater(host);
  }

  #keepBusy(host: Host, untilMs: number): void {
    if (host.busyUntilMs !== undefined && host.busyUntilMs >= untilMs) return;
    host.busyUntilMs = untilMs;
    this.#queue.push(untilMs, { type: 'resume', member: host.id, atMs: untilMs });
  }

  #resume(member: number): void {
    const host = this.hosts[member]!;
    host.busyUntilMs = undefined;
    const { write } = host;
    if (write) {
      host.write = undefined;
      host.record = write.record;
      this.#perform(host, write.outputs, write.next);
      this.#observer.inspect?.(host, this.nowMs);
    } else this.#emit({ atMs: this.nowMs, type: 'resume', member });
    this.#readInbox(host);
  }

  #readInbox(host: Host): void {
    while (host.busyUntilMs === undefined && host.inbox.length > 0) {
      this.#take(host, host.inbox.shift()!);
    }
  }

  #reach(host: Host, event: HostEvent): void {
    if (!host.isRunning) return;
    if (host.busyUntilMs !== undefined) host.inbox.push(event);
    else {
      this.#take(host, event);
      if (host.inbox.length > 0) this.#readInbox(host);
    }
  }

  #take(host: Host, event: HostEvent): void {
    switch (event.type) {
      case 'message':
        this.#observer.detail?.({
          atMs: this.nowMs,
          type: 'receive',
          id: event.id,
          from: event.from,
          to: host.id,
          message: event.message,
        });
        this.#handle(host, event);
        break;
      case 'timer':
        this.#takeTimer(host, event.name, event.localMs);
        break;
      case 'request':
        if (event.incarnation === host.starts) this.#request(host);
        break;
      case 'work':
        if (host.entry === event.entry) this.#work(host);
        break;
      case 'finish':
        if (host.entry === event.entry) this.#finish(host);
    }
  }

  #takeTimer(host: Host, name: string, localMs: number): void {
    // Ignore this event if its timer has since been reset or cleared.
    if (host.timers.get(name) !== localMs) return;
    const dueMs = host.realTime(localMs);
    if (dueMs > this.nowMs) {
      // The host's clock was stopped in the meantime, so the timer isn't due yet.
      this.#queue.push(dueMs, { type: 'timer', member: host.id, name, localMs });
      return;
    }
    host.timers.delete(name);
    this.#observer.detail?.({ atMs: this.nowMs, type: 'timer', member: host.id, name });
    this.#handle(host, { type: 'timer', name }, localMs);
  }

  /**
   * Passes an input to a host's algorithm. For a timer, `leastMs` keeps rounding errors from making
   * the clock show a time before the timer was due.
   */
  #handle(host: Host, input: Input, leastMs = 0): void {
    const localMs = Math.max(host.localTime(this.nowMs), leastMs);
    this.#perform(host, this.#setup.algorithm.step(host.state, input, localMs), 0);
    this.#observer.inspect?.(host, this.nowMs);
  }

  #perform(host: Host, outputs: readonly Output[], from: number): void {
    for (let i = from; i < outputs.length; i++) {
      const output = outputs[i]!;
      switch (output.type) {
        case 'send':
          this.#send(host, output.to, output.message);
          break;
        case 'timer':
          this.#setTimer(host, output.name, output.at);
          break;
        case 'enter':
          this.#enter(host, output.token);
          break;
        case 'exit':
          this.#leave(host, 'expired');
          break;
        case 'write': {
          const { record } = output;
          this.traffic.durableWrites++;
          this.#observer.detail?.({ atMs: this.nowMs, type: 'write', member: host.id, record });
          const { writeMs = 0 } = this.#setup;
          if (writeMs === 0) host.record = record;
          else {
            host.write = { record, outputs, next: i + 1 };
            this.#keepBusy(host, this.nowMs + writeMs);
            return;
          }
        }
      }
    }
  }

  #setTimer(host: Host, name: string, localMs: number | undefined): void {
    if (localMs === undefined) {
      host.timers.delete(name);
      return;
    }
    host.timers.set(name, localMs);
    const atMs = Math.max(host.realTime(localMs), this.nowMs);
    this.#queue.push(atMs, { type: 'timer', member: host.id, name, localMs });
  }

  // The application that runs on each member

  #requestFirst(): void {
    if (this.#setup.workload.requests === 'in-turn') this.#requestNext();
    else for (const id of this.#requesters) this.#requestLater(this.hosts[id]!);
  }

  /** Schedules the next member's request, for workloads where members take turns. */
  #requestNext(): void {
    const id = this.#requesters[this.#turn++ % this.#requesters.length]!;
    this.#requestLater(this.hosts[id]!);
  }

  #requestLater(host: Host): void {
    const { workload } = this.#setup;
    if (host.requests >= (workload.requestsEach ?? Number.POSITIVE_INFINITY)) return;
    if (!this.#requesters.includes(host.id)) return;
    this.#queue.push(this.nowMs + workload.thinkMs(this.#workloadRandom), {
      type: 'request',
      member: host.id,
      incarnation: host.starts,
    });
  }

  #request(host: Host): void {
    if (host.isWaiting || host.entry !== undefined) return;
    host.isWaiting = true;
    host.requests++;
    this.#emit({ atMs: this.nowMs, type: 'request', member: host.id });
    this.#handle(host, { type: 'request' });
  }

  #enter(host: Host, token: number | undefined): void {
    this.#leave(host, 'expired');
    const entry = ++this.entries;
    host.isWaiting = false;
    host.entry = entry;
    host.token = token;
    this.#emit({ atMs: this.nowMs, type: 'enter', member: host.id, entry, token });
    this.#work(host);
    const finishMs = this.nowMs + this.#setup.workload.holdMs(this.#workloadRandom);
    if (finishMs < Number.POSITIVE_INFINITY) {
      this.#queue.push(finishMs, { type: 'finish', member: host.id, entry });
    }
  }

  #work(host: Host): void {
    this.#writeToResource(host);
    const everyMs = this.#setup.resource?.writeEveryMs;
    if (everyMs === undefined) return;
    this.#queue.push(this.nowMs + everyMs, { type: 'work', member: host.id, entry: host.entry! });
  }

  #finish(host: Host): void {
    this.#writeToResource(host);
    this.#leave(host, 'released');
    this.#handle(host, { type: 'release' });
  }

  #leave(host: Host, why: 'released' | 'expired' | 'crashed'): void {
    const { entry } = host;
    if (entry === undefined) return;
    host.entry = undefined;
    this.#emit({ atMs: this.nowMs, type: 'exit', member: host.id, entry, why });
    if (this.#setup.workload.requests === 'in-turn') this.#requestNext();
    else if (why !== 'crashed') this.#requestLater(host);
  }

  // The resource

  /**
   * Sends a holder's write to the resource. The holder doesn't check its deadline first, because a
   * real process could be paused right after that check.
   */
  #writeToResource({ id, entry, token }: Host): void {
    const { resource } = this.#setup;
    if (!resource) return;
    const atMs = this.nowMs + resource.delayMs(this.#resourceRandom);
    this.#queue.push(atMs, {
      type: 'effect',
      member: id,
      entry: entry!,
      token,
      sentAtMs: this.nowMs,
    });
  }

  #reachResource(effect: WorldEvent & { readonly type: 'effect' }): void {
    const { token } = effect;
    const isStale = token !== undefined && token < (this.#mark ?? token);
    const isAccepted = !isStale || !this.#setup.resource!.checksTokens;
    if (token !== undefined && !isStale) this.#mark = token;
    this.#emit({ atMs: this.nowMs, ...effect, isAccepted, mark: this.#mark });
  }

  // The network

  #canReach(from: number, to: number): boolean {
    const { area } = this.#setup;
    if (this.#sides && this.#sides[from] !== this.#sides[to]) return false;
    return !area || isInRange(area, [from, to], this.nowMs);
  }

  #send(host: Host, to: number | readonly number[], message: Message): void {
    const bytes = this.#setup.algorithm.sizeBytes?.(message) ?? MESSAGE_BYTES;
    if (typeof to === 'number') {
      if (to === host.id) this.#sendToItself(host, message);
      else this.#sendTo(host.id, to, message, bytes, this.#transmit(bytes));
      return;
    }
    const others = to.filter((receiver) => receiver !== host.id);
    if (others.length < to.length) this.#sendToItself(host, message);
    if (others.length === 0) return;
    const sentMs = this.#transmit(bytes);
    for (const receiver of others) this.#sendTo(host.id, receiver, message, bytes, sentMs);
  }

  #sendToItself({ id, inbox }: Host, message: Message): void {
    inbox.push({ type: 'message', member: id, from: id, message, id: 0 });
  }

  #transmit(bytes: number): number {
    this.traffic.transmissions++;
    return this.#network.transmit?.(bytes, this.nowMs) ?? this.nowMs;
  }

  #sendTo(from: number, to: number, message: Message, bytes: number, sentMs: number): void {
    const id = ++this.traffic.messages;
    this.traffic.bytes += bytes;
    const isCut = !this.#canReach(from, to);
    const leastMs = Math.max(this.hosts[from]!.delayedUntilMs, this.hosts[to]!.delayedUntilMs);
    const arrival = (): number =>
      isCut ? LOST : Math.max(leastMs, this.#network.arrivalMs({ from, to, bytes }, sentMs));
    const arrivesAtMs = arrival();
    this.#observer.detail?.({
      atMs: this.nowMs,
      type: 'send',
      id,
      from,
      to,
      message,
      arrivesAtMs,
      queueing: arrivesAtMs === LOST ? undefined : this.#network.queueing?.(),
    });
    const event = { type: 'message', member: to, from, message, id } as const;
    if (arrivesAtMs !== LOST) this.#queue.push(arrivesAtMs, event);
    if (this.#network.repeats?.()) {
      const againMs = arrival();
      if (againMs !== LOST) this.#queue.push(againMs, event);
    }
  }

  #emit(event: GroupEvent): void {
    this.#observer.group(event);
  }
}

function sidesOf(groups: readonly (readonly number[])[], hosts: readonly Host[]): number[] {
  return hosts.map(({ id }) => groups.findIndex((group) => group.includes(id)));
}
