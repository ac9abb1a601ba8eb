/** Draws a part of a run as a space-time diagram: time from left to right, a row for each member, and the resource below. */
import type { Picture } from './picture.ts';
import { formatMs, formatToken } from './words.ts';

export interface View {
  readonly picture: Picture;
  readonly members: number;
  readonly fromMs: number;
  readonly toMs: number;
  /** What comes later is drawn faintly. */
  readonly atMs: number;
  readonly width: number;
  readonly rowHeight: number;
  readonly colours: Colours;
}

const NAMES = ['ink', 'faint', 'edge', 'raised', 'well', 'accent', 'late', 'alarm'] as const;
export type Colours = Readonly<Record<(typeof NAMES)[number], string>>;

/** The colours of the style sheet, for the present light or dark mode. */
export function readColours(element: HTMLElement): Colours {
  const colours = NAMES.map((name) => {
    element.style.color = `var(--${name})`;
    return [name, getComputedStyle(element).color];
  });
  element.style.color = '';
  return Object.fromEntries(colours) as Colours;
}

export const AXIS_HEIGHT = 20;
export const RESOURCE_HEIGHT = 24;
/** How clearly one sees what comes after the present time. */
const FUTURE = 0.35;
const FONT = '11px system-ui, sans-serif';
const LINE_HEIGHT = 14;
/** With more messages in view, their names would cover the diagram. */
const NAMED_MESSAGES_MAX = 40;

export function heightOf(members: number, rowHeight: number): number {
  return members * rowHeight + RESOURCE_HEIGHT + AXIS_HEIGHT;
}

interface Canvas extends View {
  readonly context: CanvasRenderingContext2D;
  x(ms: number): number;
  /** The middle of a member's row. */
  y(member: number): number;
  /** The lower edge of the members' rows. */
  readonly bottom: number;
  /** Takes the room for a text. Returns false if an earlier text has some of it. */
  reserve(text: string, left: number, middle: number): boolean;
}

function makeReserve(context: CanvasRenderingContext2D): Canvas['reserve'] {
  const taken: { left: number; right: number; middle: number }[] = [];
  return (text, left, middle) => {
    const right = left + context.measureText(text).width + 10;
    const isFree = taken.every(
      (box) =>
        right <= box.left || box.right <= left || Math.abs(box.middle - middle) >= LINE_HEIGHT,
    );
    if (isFree) taken.push({ left, right, middle });
    return isFree;
  };
}

function label(canvas: Canvas, text: string, [left, middle]: readonly [number, number]): void {
  if (canvas.reserve(text, left, middle)) canvas.context.fillText(text, left, middle);
}

export function draw(context: CanvasRenderingContext2D, view: View): void {
  const { fromMs, toMs, width, rowHeight, members, colours, atMs } = view;
  const canvas: Canvas = {
    ...view,
    context,
    x: (ms) => ((ms - fromMs) / (toMs - fromMs)) * width,
    y: (member) => (member + 0.5) * rowHeight,
    bottom: members * rowHeight,
    reserve: makeReserve(context),
  };
  const height = heightOf(members, rowHeight);
  context.font = FONT;
  context.textBaseline = 'middle';
  context.fillStyle = colours.raised;
  context.fillRect(0, 0, width, height);
  drawOverlaps(canvas);
  drawRows(canvas);
  const names = drawMessages(canvas);
  drawPeriods(canvas);
  drawPartitions(canvas);
  // The names of messages get the room that is left.
  context.fillStyle = colours.faint;
  for (const [text, place] of names) label(canvas, text, place);
  const now = canvas.x(atMs);
  context.globalAlpha = 1 - FUTURE;
  context.fillStyle = colours.raised;
  context.fillRect(now, 0, width - now, height - AXIS_HEIGHT);
  context.globalAlpha = 1;
  drawWrites(canvas);
  drawAxis(canvas);
  context.fillStyle = colours.ink;
  context.fillRect(now - 1, 0, 2, height - AXIS_HEIGHT);
}

function drawOverlaps({ context, picture, x, bottom, colours, fromMs, toMs }: Canvas): void {
  for (const overlap of picture.overlaps) {
    if (overlap.toMs < fromMs || overlap.fromMs > toMs) continue;
    const [left, right] = [x(overlap.fromMs), x(overlap.toMs)];
    context.globalAlpha = 0.3;
    context.fillStyle = colours.late;
    context.fillRect(left, 0, Math.max(1, right - left), bottom + RESOURCE_HEIGHT);
    context.globalAlpha = 1;
  }
}

function drawRows({ context, members, width, y, bottom, colours }: Canvas): void {
  context.strokeStyle = colours.edge;
  context.lineWidth = 1;
  context.beginPath();
  for (let member = 0; member < members; member++) {
    context.moveTo(0, y(member));
    context.lineTo(width, y(member));
  }
  context.stroke();
  context.strokeRect(-1, bottom, width + 2, RESOURCE_HEIGHT);
}

function drawPeriods(canvas: Canvas): void {
  const { context, picture, x, y, rowHeight, colours, fromMs, toMs } = canvas;
  const half = Math.min(9, rowHeight / 2 - 2);
  for (const period of picture.periods) {
    if (period.toMs < fromMs || period.fromMs > toMs) continue;
    const left = Math.max(-2, x(period.fromMs));
    const right = x(Math.min(period.toMs, toMs)) + (period.toMs > toMs ? 2 : 0);
    const length = Math.max(1, right - left);
    const middle = y(period.member);
    switch (period.state) {
      case 'waits':
        context.fillStyle = colours.faint;
        context.fillRect(left, middle - 1, length, 2);
        break;
      case 'holds':
        context.fillStyle = colours.well;
        context.fillRect(left, middle - half, length, 2 * half);
        context.fillStyle = colours.ink;
        if (period.token !== undefined && length > 80)
          label(canvas, `token ${formatToken(period.token)}`, [left + 5, middle + 1]);
        break;
      case 'paused':
        context.fillStyle = colours.late;
        context.fillRect(left, middle - half, length, 2 * half);
        context.fillStyle = colours.ink;
        if (length > 55) label(canvas, 'paused', [left + 5, middle + 1]);
        break;
      case 'crashed':
        context.fillStyle = colours.edge;
        context.fillRect(left, middle - half, length, 2 * half);
        context.fillStyle = colours.ink;
        if (length > 55) label(canvas, 'crashed', [left + 5, middle + 1]);
    }
  }
}

/** Returns the names of the messages with their places, if there are few enough to be read. */
function drawMessages(canvas: Canvas): [string, [number, number]][] {
  const names: [string, [number, number]][] = [];
  const { context, picture, x, y, colours, fromMs, toMs } = canvas;
  const seen = picture.messages.filter(({ atMs, arrivesAtMs }) => {
    const endMs = arrivesAtMs === Number.POSITIVE_INFINITY ? atMs : arrivesAtMs;
    return atMs <= toMs && endMs >= fromMs;
  });
  context.strokeStyle = colours.faint;
  context.globalAlpha = 0.4;
  context.lineWidth = 1;
  context.beginPath();
  for (const { atMs, arrivesAtMs, from, to, type } of seen) {
    const isLost = arrivesAtMs === Number.POSITIVE_INFINITY;
    // A lost message is a short piece of its way with a cross.
    const [endX, endY] = isLost
      ? [x(atMs) + 8, y(from) + Math.sign(to - from) * 10]
      : [x(arrivesAtMs), y(to)];
    context.moveTo(x(atMs), y(from));
    context.lineTo(endX, endY);
    if (isLost) {
      context.moveTo(endX - 3, endY + 3 * Math.sign(to - from));
      context.lineTo(endX + 3, endY - 3 * Math.sign(to - from));
    } else if (seen.length <= NAMED_MESSAGES_MAX) {
      names.push([type.toLowerCase(), [(x(atMs) + endX) / 2 + 4, (y(from) + endY) / 2]]);
    }
  }
  context.stroke();
  context.globalAlpha = 1;
  return names;
}

function drawPartitions(canvas: Canvas): void {
  const { context, picture, x, y, bottom, colours } = canvas;
  context.fillStyle = colours.ink;
  for (const fault of picture.faults) {
    if (fault.type !== 'partition') continue;
    const left = x(fault.atMs);
    for (let top = 0; top < bottom; top += 8) context.fillRect(left, top, 2, 4);
    label(canvas, fault.groups.length === 0 ? 'reconnected' : 'split', [left + 6, y(0) + 1]);
  }
}

function drawWrites(canvas: Canvas): void {
  const { context, picture, x, width, bottom, colours, fromMs, toMs, atMs: nowMs } = canvas;
  const middle = bottom + RESOURCE_HEIGHT / 2;
  const seen = picture.writes.filter(({ atMs }) => atMs >= fromMs && atMs <= Math.min(toMs, nowMs));
  context.fillStyle = colours.accent;
  for (const { atMs } of seen) context.fillRect(x(atMs) - 1, middle - 6, 2, 12);
  context.font = `bold ${FONT}`;
  for (const { atMs, result } of seen.filter((write) => write.result !== 'accepted')) {
    const text = result === 'stale' ? 'harm' : 'refused';
    const length = context.measureText(text).width + 10;
    const left = Math.min(x(atMs) - 1, width - length);
    const hasRoom = canvas.reserve(text, left + 5, middle);
    context.fillStyle = result === 'stale' ? colours.alarm : colours.ink;
    context.fillRect(hasRoom ? left : x(atMs) - 1, middle - 9, hasRoom ? length : 2, 18);
    context.fillStyle = colours.raised;
    if (hasRoom) context.fillText(text, left + 5, middle + 1);
  }
  context.font = FONT;
}

/** The next of 1, 2, 5, 10, 20 … */
export function roundUp(value: number): number {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].find((factor) => factor * power >= value * 0.999)! * power;
}

function drawAxis(canvas: Canvas): void {
  const { context, width, x, bottom, colours, fromMs, toMs } = canvas;
  const stepMs = roundUp((90 * (toMs - fromMs)) / width);
  context.fillStyle = colours.faint;
  for (let ms = Math.ceil(fromMs / stepMs) * stepMs; ms <= toMs; ms += stepMs) {
    context.fillRect(x(ms), bottom + RESOURCE_HEIGHT, 1, 5);
    label(canvas, formatMs(ms), [x(ms) + 4, bottom + RESOURCE_HEIGHT + 11]);
  }
}
