/** Lists a run's notable events: overlapping holders, endless waits, and stale writes. */
import type { JSX } from 'preact';
import type { Picture } from './picture.ts';
import { formatMember, formatMs } from './words.ts';

interface Finding {
  readonly atMs: number;
  readonly text: string;
  readonly isDamage?: boolean;
}

const SHOWN_MAX = 8;

function findAll({ overlaps, writes, periods, endMs }: Picture): Finding[] {
  // A stale holder may overlap with several later holders, so only report its first overlap.
  const first = overlaps.filter(({ members }, i) => members[0] !== overlaps[i - 1]?.members[0]);
  // If someone still holds the lock at the end, such as a leader, the waiters aren't stuck.
  const isHeld = periods.some(({ state, toMs }) => state === 'holds' && toMs === endMs);
  return [
    ...first.map(({ fromMs: atMs, members: [former, next] }) => {
      const text = `${formatMember(next)} gets the lock while ${formatMember(former)} still thinks it has it.`;
      return { atMs, text };
    }),
    ...periods
      .filter(({ state, fromMs }) => !isHeld && state === 'waits' && fromMs < endMs / 2)
      .filter(({ toMs }) => toMs === endMs)
      .map(({ member, fromMs: atMs }) => ({
        atMs,
        text: `${formatMember(member)} is still waiting when the run stops.`,
      })),
    ...writes
      .filter(({ result }) => result !== 'accepted')
      .map(({ atMs, member, result }) => {
        const isDamage = result === 'stale';
        const accepted = `A stale write from ${formatMember(member)} is accepted. It replaces newer data.`;
        const rejected = `The guard rejects a stale write from ${formatMember(member)}.`;
        return { atMs, isDamage, text: isDamage ? accepted : rejected };
      }),
  ].sort((a, b) => a.atMs - b.atMs);
}

export function Findings(props: {
  readonly picture: Picture | undefined;
  readonly moveTo: (ms: number) => void;
}): JSX.Element | null {
  const { picture, moveTo } = props;
  if (!picture) return null;
  const findings = findAll(picture);
  return (
    <section class="findings" aria-live="polite">
      <h2>Events in this run</h2>
      <p>The members sent {picture.messageCount.toLocaleString('en')} messages.</p>
      <ul class="plain">
        {findings.slice(0, SHOWN_MAX).map(({ atMs, text, isDamage }) => (
          <li key={`${atMs} ${text}`} class={isDamage ? 'rejected' : ''}>
            <button type="button" onClick={() => moveTo(atMs)}>
              {formatMs(+atMs.toPrecision(4))}
            </button>{' '}
            {text}
          </li>
        ))}
      </ul>
      {findings.length > SHOWN_MAX && <p>… and {findings.length - SHOWN_MAX} more.</p>}
    </section>
  );
}
