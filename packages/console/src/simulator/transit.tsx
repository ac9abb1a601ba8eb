/** Shows the message in flight, its remaining delay, and how many messages are queued behind it. */
import type { JSX } from 'preact';
import { formatFigure } from '../../../simulator/src/scenarios/format.ts';
import type { Layout } from './layout.ts';
import type { Recording } from './recording.ts';
import { formatMember, formatRunningMs } from './words.ts';

export function Transit(props: {
  readonly shown: Recording;
  readonly layout: Layout;
  readonly atMs: number;
}): JSX.Element {
  const { shown, layout, atMs } = props;
  const pending = shown.messages.filter(
    (sent) => sent.atMs <= atMs && atMs < sent.arrivesAtMs && Number.isFinite(sent.arrivesAtMs),
  );
  const flying = pending.find(({ departsAtMs }) => departsAtMs <= atMs);
  const queued = pending.filter(({ departsAtMs }) => departsAtMs > atMs).length;
  const delayMs = flying ? flying.arrivesAtMs - flying.departsAtMs : 0;
  const [x, y] = layout.center;
  const { width, height } = layout.centerSize;
  return (
    <div
      class="transit"
      style={{
        translate: `${x - width / 2}px ${y - height / 2}px`,
        width: `${width}px`,
        height: `${height}px`,
      }}
    >
      {flying ? (
        <>
          <b>
            {formatMember(flying.from)} to {formatMember(flying.to)}: {formatFigure(delayMs, 'ms')}
          </b>
          <progress aria-label="Distance covered" max={delayMs} value={atMs - flying.departsAtMs} />
          <span>{formatRunningMs(flying.arrivesAtMs - atMs, delayMs)} to go</span>
        </>
      ) : (
        <span class="faint">Nothing in flight</span>
      )}
      {queued > 0 && <span class="queued">{queued} more queued</span>}
    </div>
  );
}
