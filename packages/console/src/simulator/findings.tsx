/** What a run shows, as text: who believed to hold the lock at the same time, and which late writes came. */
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
  // A member that believes too long may overlap with several later holders.
  const first = overlaps.filter(({ members }, i) => members[0] !== overlaps[i - 1]?.members[0]);
  // After an election, the others wait as long as the leader leads.
  const isHeld = periods.some(({ state, toMs }) => state === 'holds' && toMs === endMs);
  return [
    ...first.map(({ fromMs: atMs, members: [former, next] }) => {
      const text = `${formatMember(next)} gets the lock. ${formatMember(former)} still believes that it has it.`;
      return { atMs, text };
    }),
    ...periods
      .filter(({ state, fromMs }) => !isHeld && state === 'waits' && fromMs < endMs / 2)
      .filter(({ toMs }) => toMs === endMs)
      .map(({ member, fromMs: atMs }) => ({
        atMs,
        text: `${formatMember(member)} waits until the end.`,
      })),
    ...writes
      .filter(({ result }) => result !== 'accepted')
      .map(({ atMs, member, result }) => {
        const isDamage = result === 'stale';
        const accepted = `A late write of ${formatMember(member)} is accepted. It replaces newer data.`;
        const rejected = `The guard refuses a late write of ${formatMember(member)}.`;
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
  const entries = picture.periods.filter(({ state }) => state === 'holds').length;
  return (
    <section class="findings" aria-live="polite">
      <h2>The whole run</h2>
      <p>
        Entries: {entries}. Messages: {picture.messageCount.toLocaleString('en')}.{' '}
        {findings.length === 0 && 'Nothing went wrong.'}
      </p>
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
