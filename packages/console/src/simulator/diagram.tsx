/** The canvas for a run's space-time diagram, with a button next to each member's row. */
import { effect } from '@preact/signals';
import type { JSX, RefObject } from 'preact';
import { useEffect, useRef } from 'preact/hooks';
import { colors } from './colors.ts';
import { draw, footerHeight, type View } from './draw.ts';
import { change, nowMs, recording, scene, spanMs, state } from './playback.ts';
import { useSize } from './use-size.ts';
import { formatMember } from './words.ts';

/** How far across the diagram the current time is drawn, except near the run's start and end. */
const PRESENT = 0.7;

/** Redraws the canvas whenever the run or the view changes. */
function useDrawing(
  canvas: RefObject<HTMLCanvasElement | null>,
  { members, rowHeight }: Pick<View, 'members' | 'rowHeight'>,
): void {
  const size = useSize(canvas);
  useEffect(() => {
    const element = canvas.current!;
    const context = element.getContext('2d')!;
    return effect(() => {
      const shown = recording.value;
      const [atMs, span] = [nowMs.value, spanMs.value];
      const view = { colors: colors.value, members, rowHeight, atMs };
      const { width } = size.value;
      if (!shown || width === 0) return;
      const ratio = devicePixelRatio;
      const [pixels, height] = [
        Math.round(width * ratio),
        Math.round((members * rowHeight + footerHeight(shown.hasResource)) * ratio),
      ];
      if (element.width !== pixels || element.height !== height) {
        element.width = pixels;
        element.height = height;
      }
      context.setTransform(ratio, 0, 0, ratio, 0, 0);
      const fromMs = Math.max(0, Math.min(atMs - PRESENT * span, shown.endMs - span));
      draw(context, { ...view, picture: shown, fromMs, toMs: fromMs + span, width });
    });
  }, [members]);
}

export function Diagram(): JSX.Element {
  const { selected } = state.value;
  const members = Math.min(state.value.members, scene.value.membersMax);
  const canvas = useRef<HTMLCanvasElement>(null);
  const rowHeight = members > 5 ? 18 : 20;
  const hasResource = recording.value?.hasResource ?? false;
  const footer = footerHeight(hasResource);
  useDrawing(canvas, { members, rowHeight });

  const toggle = (member: number): void => {
    const others = selected.filter((other) => other !== member);
    change({ selected: others.length < selected.length ? others : [...others, member] });
  };
  return (
    <div class="diagram">
      <fieldset class="members" aria-label="Members for the next fault">
        {Array.from({ length: members }, (_, member) => (
          <button
            type="button"
            key={member}
            style={{ height: `${rowHeight}px` }}
            aria-pressed={selected.includes(member)}
            aria-label={`Select ${formatMember(member)}`}
            onClick={() => toggle(member)}
          >
            {formatMember(member)}
          </button>
        ))}
        <span style={{ height: `${footer}px` }}>{hasResource && 'writes'}</span>
      </fieldset>
      <canvas
        ref={canvas}
        role="img"
        aria-label="Space-time diagram. Notable events are listed below it."
        style={{ height: `${members * rowHeight + footer}px` }}
      />
    </div>
  );
}
