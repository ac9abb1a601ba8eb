/**
 * Draws a part of a run as a space-time diagram: time from left to right, a row for each member,
 * and the resource below.
 */
import type { Colors } from './colors.ts';
import type { Picture } from './picture.ts';
import { formatMs, formatToken, roundUpMs } from './words.ts';

export interface View {
  readonly picture: Picture;
  readonly members: number;
  readonly fromMs: number;
  readonly toMs: number;
  /** The current playback time. Later events are drawn faintly. */
  readonly atMs: number;
  readonly width: number;
  readonly rowHeight: number;
  readonly colors: Colors;
}

const AXIS_HEIGHT = 20;
const RESOURCE_HEIGHT = 24;
/** The opacity of everything after the current time. */
const FUTURE = 0.35;
const FONT = '11px system-ui, sans-serif';
const LINE_HEIGHT = 14;
const TEXT_GAP = 10;
/**
 * Messages are only labeled if at most this many are in view, so that labels don't hide the
 * diagram.
 */
const NAMED_MESSAGES_MAX = 40;

/** The height of everything below the members' rows. */
export function footerHeight(hasResource: boolean): number {
  return (hasResource ? RESOURCE_HEIGHT : 0) + AXIS_HEIGHT;
}

interface Canvas extends View {
  readonly context: CanvasRenderingContext2D;
  x(ms: number): number;
  /** The middle of a member's row. */
  y(member: number): number;
  /** The lower edge of the members' rows. */
  readonly bottom: number;
  /** The upper edge of the time axis. */
  readonly axisTop: number;
  /**
   * Reserves space for a label. Returns false if it would overlap an earlier label or cross an
   * edge.
   */
  reserve(text: string, left: number, middle: number): boolean;
}

function makeReserve(context: CanvasRenderingContext2D, width: number): Canvas['reserve'] {
  const taken: { left: number; right: number; middle: number }[] = [];
  return (text, left, middle) => {
    const end = left + context.measureText(text).width;
    if (left < 0 || end > width) return false;
    const right = end + TEXT_GAP;
    const isFree = taken.every(
      (box) =>
        right <= box.left || box.right <= left || Math.abs(box.middle - middle) >= LINE_HEIGHT,
    );
    if (isFree) taken.push({ left, right, middle });
    return isFree;
  };
}

type Label = readonly [text: string, place: readonly [left: number, middle: number]];

function label(canvas: Canvas, text: string, [left, middle]: Label[1]): void {
  if (canvas.reserve(text, left, middle)) canvas.context.fillText(text, left, middle);
}

export function draw(context: CanvasRenderingContext2D, view: View): void {
  const { fromMs, toMs, width, rowHeight, members, colors, atMs } = view;
  const height = members * rowHeight + footerHeight(view.picture.hasResource);
  const canvas: Canvas = {
    ...view,
    context,
    x: (ms) => ((ms - fromMs) / (toMs - fromMs)) * width,
    y: (member) => (member + 0.5) * rowHeight,
    bottom: members * rowHeight,
    axisTop: height - AXIS_HEIGHT,
    reserve: makeReserve(context, width),
  };
  context.font = FONT;
  context.textBaseline = 'middle';
  context.fillStyle = colors.raised;
  context.fillRect(0, 0, width, height);
  drawOverlaps(canvas);
  drawRows(canvas);
  const names = drawMessages(canvas);
  const titles = drawPeriods(canvas);
  drawPartitions(canvas);
  // Later bars are drawn on top of earlier ones, so their titles get the first pick of the space.
  context.fillStyle = colors.ink;
  for (const title of titles.reverse()) label(canvas, ...title);
  // Label the messages last, in whatever space is left.
  context.fillStyle = colors.faint;
  for (const name of names) label(canvas, ...name);
  const now = canvas.x(atMs);
  context.globalAlpha = 1 - FUTURE;
  context.fillStyle = colors.raised;
  context.fillRect(now, 0, width - now, height - AXIS_HEIGHT);
  context.globalAlpha = 1;
  drawWrites(canvas);
  drawAxis(canvas);
  context.fillStyle = colors.ink;
  context.fillRect(now - 1, 0, 2, canvas.bottom);
}

function drawOverlaps({ context, picture, x, axisTop, colors, fromMs, toMs }: Canvas): void {
  for (const overlap of picture.overlaps) {
    if (overlap.toMs < fromMs || overlap.fromMs > toMs) continue;
    const [left, right] = [x(overlap.fromMs), x(overlap.toMs)];
    context.globalAlpha = 0.3;
    context.fillStyle = colors.late;
    context.fillRect(left, 0, Math.max(1, right - left), axisTop);
    context.globalAlpha = 1;
  }
}

function drawRows({ context, members, width, y, bottom, axisTop, colors }: Canvas): void {
  context.strokeStyle = colors.edge;
  context.lineWidth = 1;
  context.beginPath();
  for (let member = 0; member < members; member++) {
    context.moveTo(0, y(member));
    context.lineTo(width, y(member));
  }
  context.stroke();
  context.strokeRect(-1, bottom, width + 2, axisTop - bottom);
}

/** Draws a bar for each member's states, and returns titles for the bars that are long enough. */
function drawPeriods(canvas: Canvas): Label[] {
  const { context, picture, x, y, rowHeight, colors, fromMs, toMs } = canvas;
  const fills = {
    waits: colors.faint,
    holds: colors.well,
    paused: colors.late,
    crashed: colors.edge,
  };
  const titles: Label[] = [];
  for (const period of picture.periods) {
    if (period.toMs < fromMs || period.fromMs > toMs) continue;
    const { state, member, token } = period;
    const left = Math.max(0, x(period.fromMs));
    const length = Math.max(2, x(Math.min(period.toMs, toMs)) - left);
    const half = state === 'waits' ? 1 : rowHeight / 2 - 2;
    context.fillStyle = fills[state];
    context.fillRect(left, y(member) - half, length, 2 * half);
    const held = token === undefined ? '' : `token ${formatToken(token)}`;
    const title = { waits: '', holds: held, paused: state, crashed: state }[state];
    if (title && length > 7 * title.length + 5) titles.push([title, [left + 5, y(member) + 1]]);
  }
  return titles;
}

/** Draws the messages, and returns their labels if there are few enough to be readable. */
function drawMessages(canvas: Canvas): Label[] {
  const names: Label[] = [];
  const { context, picture, x, y, colors, fromMs, toMs } = canvas;
  const seen = picture.messages.filter(({ atMs, arrivesAtMs }) => {
    const endMs = arrivesAtMs === Number.POSITIVE_INFINITY ? atMs : arrivesAtMs;
    return atMs <= toMs && endMs >= fromMs;
  });
  context.strokeStyle = colors.faint;
  context.globalAlpha = 0.4;
  context.lineWidth = 1;
  context.beginPath();
  for (const { departsAtMs: atMs, arrivesAtMs, from, to, type } of seen) {
    const isLost = arrivesAtMs === Number.POSITIVE_INFINITY;
    // Draw a lost message as a short stub that ends in a cross.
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

function drawPartitions({ context, picture, x, bottom, colors }: Canvas): void {
  context.fillStyle = colors.ink;
  for (const fault of picture.faults) {
    if (fault.type !== 'partition') continue;
    const left = x(fault.atMs);
    for (let top = 0; top < bottom; top += 8) context.fillRect(left, top, 2, 4);
  }
}

function drawWrites(canvas: Canvas): void {
  const { context, picture, x, width, bottom, colors, fromMs, toMs, atMs: nowMs } = canvas;
  const middle = bottom + RESOURCE_HEIGHT / 2;
  const seen = picture.writes.filter(({ atMs }) => atMs >= fromMs && atMs <= Math.min(toMs, nowMs));
  context.fillStyle = colors.accent;
  for (const { atMs } of seen) context.fillRect(x(atMs) - 1, middle - 6, 2, 12);
  context.font = `bold ${FONT}`;
  for (const { atMs, result } of seen.filter((write) => write.result !== 'accepted')) {
    const text = result === 'stale' ? 'stale' : 'rejected';
    const length = context.measureText(text).width + 10;
    const left = Math.min(x(atMs) - 1, width - length);
    const hasRoom = canvas.reserve(text, left + 5, middle);
    context.fillStyle = result === 'stale' ? colors.alarm : colors.ink;
    context.fillRect(hasRoom ? left : x(atMs) - 1, middle - 9, hasRoom ? length : 2, 18);
    context.fillStyle = colors.raised;
    if (hasRoom) context.fillText(text, left + 5, middle + 1);
  }
  context.font = FONT;
}

function drawAxis(canvas: Canvas): void {
  const { context, width, x, axisTop, colors, fromMs, toMs } = canvas;
  const stepMs = roundUpMs((90 * (toMs - fromMs)) / width);
  context.fillStyle = colors.faint;
  for (let ms = Math.ceil(fromMs / stepMs) * stepMs; ms <= toMs; ms += stepMs) {
    context.fillRect(x(ms), axisTop, 1, 5);
    label(canvas, formatMs(ms), [x(ms) + 4, axisTop + 11]);
  }
}
