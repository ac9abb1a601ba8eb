/**
 * Draws a network switch's output queue, with the token waiting behind other frames. Below it are
 * the queues from the token's previous hops. A frame's width is the time that it takes to send, so
 * the token's distance from the port shows how long it has to wait.
 */
import type { JSX } from 'preact';
import { formatFigure } from '../../../simulator/src/scenarios/format.ts';
import {
  BUDGET_MS,
  JUMBO_FRAME_MS,
} from '../../../simulator/src/scenarios/head-of-line-blocking.ts';
import type { Queueing } from '../../../simulator/src/world/network.ts';
import type { Size } from './layout.ts';
import { nowMs } from './playback.ts';
import type { Recording } from './recording.ts';
import { countUntil } from './search.ts';
import { formatMember } from './words.ts';

const MARGIN = 16;
const LABEL_WIDTH = 104;
/** The token is drawn wider than it really is, because at scale it would be about one pixel. */
const TOKEN_WIDTH = 8;
const CURRENT = { top: 52, height: 56 };
const HISTORY = { top: 150, height: 16, step: 24 };
const NAMED_FRAME_WIDTH_MIN = 90;

interface Axis {
  readonly portX: number;
  readonly pixelsPerMs: number;
}

export function PortQueue(props: { readonly shown: Recording; readonly size: Size }): JSX.Element {
  const { shown, size } = props;
  const hops = shown.messages.flatMap(({ atMs, to, queueing }) =>
    queueing ? { atMs, to, queueing } : [],
  );
  const lengthsMs = hops.map(
    ({ queueing: { waitMs, framesBehind = 0 } }) => waitMs + framesBehind * JUMBO_FRAME_MS,
  );
  const portX = size.width - LABEL_WIDTH;
  const pixelsPerMs = (portX - MARGIN - TOKEN_WIDTH) / Math.max(3 * JUMBO_FRAME_MS, ...lengthsMs);
  const axis = { portX, pixelsPerMs };
  const rows = Math.floor((size.height - HISTORY.top) / HISTORY.step);
  const sent = countUntil(hops, nowMs.value, ({ atMs }) => atMs);
  const [current, ...previous] = hops.slice(Math.max(0, sent - rows - 1), sent).reverse();
  const budgetX = portX - BUDGET_MS * pixelsPerMs;
  return (
    <svg class="queue" role="img" aria-label="The token and the jumbo frames in an output queue">
      <text class="heading" x={MARGIN} y={22}>
        Output queue right now
      </text>
      <rect
        class="buffer"
        x={MARGIN - 4}
        y={CURRENT.top - 4}
        width={portX - MARGIN + 4}
        height={CURRENT.height + 8}
      />
      {current && (
        <Hop {...current} {...CURRENT} axis={axis} elapsedMs={nowMs.value - current.atMs} />
      )}
      <text class="heading" x={MARGIN} y={HISTORY.top - 12}>
        Previous hops
      </text>
      {previous.map((hop, row) => (
        <Hop
          key={hop.atMs}
          {...hop}
          axis={axis}
          top={HISTORY.top + row * HISTORY.step}
          height={HISTORY.height}
          elapsedMs={0}
        />
      ))}
      <path class="port" d={`M${portX} ${CURRENT.top - 8}V${size.height - 8}`} />
      <path
        class="budget"
        d={`M${budgetX} ${CURRENT.top - 8}v${CURRENT.height + 16}M${budgetX} ${HISTORY.top - 4}V${size.height - 8}`}
      />
      <text x={budgetX} y={CURRENT.top - 12} text-anchor="middle">
        {formatFigure(BUDGET_MS, 'ms')} budget
      </text>
      <text x={portX + 8} y={CURRENT.top - 12}>
        port and wait
      </text>
    </svg>
  );
}

function Hop(props: {
  readonly to: number;
  readonly queueing: Queueing;
  readonly elapsedMs: number;
  readonly axis: Axis;
  readonly top: number;
  readonly height: number;
}): JSX.Element {
  const { to, queueing, elapsedMs, axis, top, height } = props;
  const { waitMs, framesAhead = 0, framesBehind = 0 } = queueing;
  const { portX, pixelsPerMs } = axis;
  const frameWidth = JUMBO_FRAME_MS * pixelsPerMs;
  const tokenX = portX - Math.max(0, waitMs - elapsedMs) * pixelsPerMs;
  // Draw one extra frame ahead of the token, for the frame that the port is already sending.
  const lefts = [
    ...Array.from({ length: framesAhead + 1 }, (_, i) => tokenX + i * frameWidth),
    ...Array.from({ length: framesBehind }, (_, i) => tokenX - TOKEN_WIDTH - (i + 1) * frameWidth),
  ].filter((left) => left < portX - 2);
  const baseline = top + height / 2 + 4;
  return (
    <g>
      {lefts.map((left, i) => {
        const width = Math.min(frameWidth, portX - left) - 2;
        return (
          <g key={i}>
            <rect class="frame" x={left + 1} y={top} width={width} height={height} />
            {height === CURRENT.height && width >= NAMED_FRAME_WIDTH_MIN && (
              <text class="on-frame" x={left + 8} y={baseline}>
                9 KB frame
              </text>
            )}
          </g>
        );
      })}
      <rect class="token" x={tokenX - TOKEN_WIDTH} y={top} width={TOKEN_WIDTH} height={height} />
      <text class={waitMs > BUDGET_MS ? 'wait over' : 'wait'} x={portX + 8} y={baseline}>
        {`${formatMember(to)}: ${waitMs === 0 ? 'no wait' : formatFigure(waitMs, 'ms')}`}
      </text>
    </g>
  );
}
