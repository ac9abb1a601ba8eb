/** Turns a run's events into readable steps that show what a member received and how it reacted. */
import type { TraceEvent } from './world/events.ts';
import type { Fault } from './world/setup.ts';

export interface Step {
  readonly cause: TraceEvent;
  /** What the member did in immediate response. */
  readonly effects: readonly TraceEvent[];
}

export function stepsOf(trace: readonly TraceEvent[]): Step[] {
  const steps: { cause: TraceEvent; effects: TraceEvent[] }[] = [];
  for (const event of trace) {
    const last = steps.at(-1);
    if (last && isEffect(event)) last.effects.push(event);
    else steps.push({ cause: event, effects: [] });
  }
  return steps;
}

function isEffect(event: TraceEvent): boolean {
  switch (event.type) {
    case 'send':
    case 'write':
    case 'enter':
      return true;
    case 'exit':
      return event.why !== 'released';
    case 'receive':
      return event.from === event.to;
    default:
      return false;
  }
}

/** For example: `12.5 ms  member 1 receives REQUEST (time 1) from 0; sends REPLY (time 2) to 0`. */
export function describeStep({ cause, effects }: Step): string {
  const parts = [describe(cause)];
  let receivers = '';
  for (const [i, event] of effects.entries()) {
    if (event.type === 'receive') continue;
    const next = effects[i + 1];
    if (event.type === 'send') {
      receivers += receivers === '' ? event.to : `, ${event.to}`;
      // Combine the recipients of a broadcast, so that the message is only listed once.
      if (next?.type === 'send' && next.message === event.message) continue;
      parts.push(`sends ${describeMessage(event.message)} to ${receivers}`);
      receivers = '';
    } else parts.push(describe(event));
  }
  return `${cause.atMs.toFixed(1).padStart(8)} ms  ${parts.join('; ')}`;
}

function describe(event: TraceEvent): string {
  switch (event.type) {
    case 'request':
      return `member ${event.member} requests the lock`;
    case 'enter':
      return event.token === undefined ? 'ENTERS' : `ENTERS with token ${event.token}`;
    case 'exit':
      return event.why === 'released'
        ? `member ${event.member} releases the lock`
        : `has ${event.why}`;
    case 'effect':
      return `the resource ${event.isAccepted ? 'accepts' : 'rejects'} a write from member ${event.member}`;
    case 'resume':
      return `member ${event.member} resumes`;
    case 'receive':
      return `member ${event.to} receives ${describeMessage(event.message)} from ${event.from}`;
    case 'timer':
      return `member ${event.member}'s "${event.name}" timer fires`;
    case 'write':
      return 'saves its state to disk';
    case 'fault':
      return describeFault(event.fault);
    case 'send':
      return `sends ${describeMessage(event.message)}`;
  }
}

function describeFault(fault: Fault): string {
  switch (fault.type) {
    case 'crash':
      return `member ${fault.member} crashes`;
    case 'restart':
      return `member ${fault.member} restarts ${fault.memory === 'kept' ? 'with' : 'without'} its saved state`;
    case 'pause':
      return `member ${fault.member} is paused for ${fault.forMs} ms`;
    case 'delay':
      return `messages to and from member ${fault.member} are delayed for ${fault.forMs} ms`;
    case 'partition':
      return fault.groups.length === 0
        ? 'the partition heals'
        : `the network splits into ${fault.groups.map((group) => group.join('+')).join(' and ')}`;
  }
}

function describeMessage({ type, ...fields }: { readonly type: string }): string {
  const values = Object.entries(fields)
    .filter(([, value]) => typeof value !== 'object')
    .map(([name, value]) => `${name} ${value}`);
  return values.length === 0 ? type : `${type} (${values.join(', ')})`;
}
