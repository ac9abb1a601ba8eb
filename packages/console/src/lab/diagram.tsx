/** The canvas of a run, with a button for each member beside its row. */
import { effect, type ReadonlySignal, signal, useSignal } from '@preact/signals';
import type { JSX, RefObject } from 'preact';
import { useEffect, useRef } from 'preact/hooks';
import { AXIS_HEIGHT, draw, heightOf, RESOURCE_HEIGHT, readColours, type View } from './draw.ts';
import type { Picture } from './picture.ts';
import type { RunState } from './run-state.ts';

export interface DiagramProps {
  readonly state: RunState;
  readonly picture: ReadonlySignal<Picture | undefined>;
  readonly nowMs: ReadonlySignal<number>;
  readonly spanMs: ReadonlySignal<number>;
  readonly change: (changes: Partial<RunState>) => void;
}

/** Where in the window the present time is, unless the run begins or ends there. */
const PRESENT = 0.7;

/** Of larger groups, the first members are shown. */
const ROWS_MAX = 64;

const darkMode = matchMedia('(prefers-color-scheme: dark)');
const colours = signal(readColours(document.documentElement));
darkMode.addEventListener('change', () => {
  colours.value = readColours(document.documentElement);
});

/** Draws again in the next frame after each change of what is shown. */
function useDrawing(
  canvas: RefObject<HTMLCanvasElement | null>,
  { picture, nowMs, spanMs }: DiagramProps,
  { members, rowHeight }: Pick<View, 'members' | 'rowHeight'>,
): void {
  const width = useSignal(0);
  useEffect(() => {
    const watcher = new ResizeObserver(([entry]) => {
      width.value = entry!.contentRect.width;
    });
    watcher.observe(canvas.current!);
    return () => watcher.disconnect();
  }, []);
  useEffect(() => {
    const element = canvas.current!;
    const context = element.getContext('2d')!;
    return effect(() => {
      const shown = picture.value;
      const [atMs, span] = [nowMs.value, spanMs.value];
      const view = { colours: colours.value, members, rowHeight, atMs };
      if (!shown || width.value === 0) return;
      const ratio = devicePixelRatio;
      const [pixels, height] = [width.value * ratio, heightOf(members, rowHeight) * ratio];
      const frame = requestAnimationFrame(() => {
        if (element.width !== pixels || element.height !== height) {
          element.width = pixels;
          element.height = height;
        }
        context.setTransform(ratio, 0, 0, ratio, 0, 0);
        const fromMs = Math.max(0, Math.min(atMs - PRESENT * span, shown.endMs - span));
        draw(context, { ...view, picture: shown, fromMs, toMs: fromMs + span, width: width.value });
      });
      return () => cancelAnimationFrame(frame);
    });
  }, [members]);
}

export function Diagram(props: DiagramProps): JSX.Element {
  const { selected } = props.state;
  const members = Math.min(props.state.members, ROWS_MAX);
  const canvas = useRef<HTMLCanvasElement>(null);
  const rowHeight = members > 16 ? 20 : 30;
  useDrawing(canvas, props, { members, rowHeight });

  const toggle = (member: number): void => {
    const others = selected.filter((other) => other !== member);
    props.change({ selected: others.length < selected.length ? others : [...others, member] });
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
            aria-label={`member ${member}`}
            onClick={() => toggle(member)}
          >
            {member}
          </button>
        ))}
        <span style={{ height: `${RESOURCE_HEIGHT + AXIS_HEIGHT}px` }}>writes</span>
      </fieldset>
      <canvas
        ref={canvas}
        role="img"
        aria-label="Space-time diagram. What went wrong is listed below it."
        style={{ height: `${heightOf(members, rowHeight)}px` }}
      />
    </div>
  );
}
