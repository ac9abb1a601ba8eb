/** The overview page: totals, the rate of changes, and the lines with the most waiters. */
import type { JSX } from 'preact';
import type { Line } from '../../src/engine/etcd/find-lines.ts';
import { changeRates, connection, RATE_SECONDS, snapshot } from '../live-claims.ts';
import { linkTo } from '../navigation.ts';
import { Command, etcdctl } from '../parts.tsx';
import { refusals } from '../refusals.ts';
import { LineTable, TruncationNotice } from './locks.tsx';

export function Overview(): JSX.Element {
  const { lines, header } = snapshot.value;
  // The revision is 0 until the first answer has arrived.
  const known = (value: number): number | undefined => (header.revision > 0 ? value : undefined);
  const { ghosts, error } = refusals.value;
  const refused = ghosts.reduce((sum, { times }) => sum + times, 0);
  const waiting = count(lines, ({ waiters }) => waiters.length);
  return (
    <>
      <section class="stats">
        <Stat
          name="held"
          value={known(count(lines, ({ holders }) => holders.length))}
          page="locks"
        />
        <Stat name="waiting" value={known(waiting)} page="locks" />
        <Stat name="refused, last day" value={error ? undefined : refused} page="ghosts" />
        <Stat name="keys" value={known(snapshot.value.keys)} page="keys" />
        <Stat name="revision" value={known(header.revision)} page="changes" />
        {header.era > 0 && <Stat name="era" value={header.era} page="server" />}
        <Rate />
      </section>
      <TruncationNotice />
      {lines.length === 0 && connection.value.type === 'live' ? <FirstSteps /> : <Busiest />}
    </>
  );
}

function count(lines: readonly Line[], of: (line: Line) => number): number {
  return lines.reduce((sum, line) => sum + of(line), 0);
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

function Rate(): JSX.Element {
  const most = Math.max(1, ...changeRates.value);
  const points = changeRates.value.map((n, i) => `${i},${30 - (28 * n) / most}`).join(' ');
  return (
    <span class="stat rate">
      <svg viewBox={`0 0 ${RATE_SECONDS - 1} 31`} preserveAspectRatio="none" aria-hidden="true">
        <polyline points={points} />
      </svg>
      <b>{changeRates.value.at(-1)!.toLocaleString()}</b> changes/s
    </span>
  );
}

/** The lines with the most waiters. */
function Busiest(): JSX.Element {
  const lines = snapshot.value.lines.toSorted((a, b) => b.waiters.length - a.waiters.length);
  return (
    <>
      <h1>Busiest</h1>
      <LineTable lines={lines.slice(0, 50)} empty="Reading …" />
    </>
  );
}

function FirstSteps(): JSX.Element {
  return (
    <section class="first-steps">
      <h1>No lock is held yet</h1>
      <p>Hold a lock for a minute. It appears here at once:</p>
      <Command text={etcdctl('lock', 'orders/42', 'sleep', '60')} />
      <p>Become the leader of an election:</p>
      <Command text={etcdctl('elect', 'jobs/nightly', 'me')} />
      <p>Use a lock in your program, and give its token to the resource:</p>
      <Command
        text={`const hf = await connect('etcd://${location.host}'); await hf.lock('orders/42').run(({ token }) => work(token));`}
      />
    </section>
  );
}
