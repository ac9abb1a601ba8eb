/** The overview page: totals, the rate of changes, and the queues with the most waiters. */
import type { JSX } from 'preact';
import { useRef } from 'preact/hooks';
import { utf8 } from '../../src/base/bytes.ts';
import type { Queue } from '../../src/engine/contract.ts';
import { prefixRange } from '../../src/kv/model/range.ts';
import { headerToModel, rangeToWire } from '../../src/wire/messages/convert.ts';
import { KVService } from '../../src/wire/messages/methods.ts';
import { isServer } from '../api.ts';
import { connection, snapshot } from '../live-queues.ts';
import { linkTo, route } from '../navigation.ts';
import { Command, engineUrl, holdfast } from '../parts.tsx';
import { usePolling } from '../polling.ts';
import { refusals } from '../refusals.ts';
import { gateway } from '../session.ts';
import { QueueTable, TruncationNotice } from './locks.tsx';

export function Overview(): JSX.Element {
  const { queues, isKnown } = snapshot.value;
  const known = (value: number): number | undefined => (isKnown ? value : undefined);
  const { ghosts, error } = refusals.value;
  const refused = ghosts.reduce((sum, { times }) => sum + times, 0);
  const waiting = count(queues, ({ waiters }) => waiters.length);
  return (
    <>
      <section class="stats">
        <Stat
          name="held"
          value={known(count(queues, ({ holders }) => holders.length))}
          page="locks"
        />
        <Stat name="waiting" value={known(waiting)} page="locks" />
        <Stat name="refused, last day" value={error ? undefined : refused} page="ghosts" />
        {isServer.value && <ServerStats />}
      </section>
      <TruncationNotice />
      {queues.length === 0 && connection.value.type === 'live' ? <FirstSteps /> : <Busiest />}
    </>
  );
}

function count(queues: readonly Queue[], of: (queue: Queue) => number): number {
  return queues.reduce((sum, queue) => sum + of(queue), 0);
}

function Stat(props: {
  readonly name: string;
  /** Undefined: not known. */
  readonly value: number | undefined;
  readonly page: 'locks' | 'ghosts' | 'keys' | 'changes' | 'server';
}): JSX.Element {
  return (
    <a class="stat" href={linkTo(props.page)}>
      <b>{props.value?.toLocaleString() ?? '–'}</b> {props.name}
    </a>
  );
}

/** How many readings the curve of the rate has. */
const READINGS = 40;

function ServerStats(): JSX.Element {
  const last = useRef({
    revision: Number.POSITIVE_INFINITY,
    atMs: 0,
    rates: Array<number>(READINGS).fill(0),
  });
  const { answer } = usePolling(async (signal) => {
    const range = rangeToWire({ ...prefixRange(utf8(route.value.below)), countOnly: true });
    const { count: keys, header } = await gateway.call(KVService.Range, range, signal);
    const { revision, era } = headerToModel(header);
    const [before, atMs] = [last.current, Date.now()];
    const rate = Math.round(
      (1_000 * Math.max(0, revision - before.revision)) / (atMs - before.atMs),
    );
    last.current = { revision, atMs, rates: [...before.rates.slice(1), rate] };
    return { keys, revision, era };
  });
  return (
    <>
      <Stat name="keys" value={answer?.keys} page="keys" />
      <Stat name="revision" value={answer?.revision} page="changes" />
      {answer && answer.era > 0 && <Stat name="era" value={answer.era} page="server" />}
      <Rate rates={last.current.rates} />
    </>
  );
}

function Rate({ rates }: { readonly rates: readonly number[] }): JSX.Element {
  const most = Math.max(1, ...rates);
  const points = rates.map((n, i) => `${i},${30 - (28 * n) / most}`).join(' ');
  return (
    <span class="stat rate">
      <svg viewBox={`0 0 ${READINGS - 1} 31`} preserveAspectRatio="none" aria-hidden="true">
        <polyline points={points} />
      </svg>
      <b>{rates.at(-1)!.toLocaleString()}</b> revisions/s
    </span>
  );
}

/** The queues with the most waiters. */
function Busiest(): JSX.Element {
  const queues = snapshot.value.queues.toSorted((a, b) => b.waiters.length - a.waiters.length);
  return (
    <>
      <h1>Busiest</h1>
      <QueueTable queues={queues.slice(0, 50)} empty="Reading …" />
    </>
  );
}

function FirstSteps(): JSX.Element {
  return (
    <section class="first-steps">
      <h1>No lock is held yet</h1>
      <p>Hold a lock for a minute. It appears here:</p>
      <Command text={holdfast('run', 'orders/42', '--', 'sleep', '60')} />
      <p>Become the leader of an election:</p>
      <Command text={holdfast('lead', 'jobs/nightly', '--', 'sleep', '60')} />
      <p>Use a lock in your program, and give its token to the resource:</p>
      <Command
        text={`const hf = await connect(${JSON.stringify(engineUrl())}); await hf.lock('orders/42').run(({ token }) => work(token));`}
      />
    </section>
  );
}
