/** Draws a part of a run as a space-time diagram: time from left to right, a row for each member, and the resource below. */
import type { Picture } from './picture.ts';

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

const NAMES = ['ink', 'faint', 'edge', 'raised', 'well', 'past', 'late', 'alarm'] as const;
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

export const AXIS_HEIGHT = 22;
export const RESOURCE_HEIGHT = 34;
/** How clearly one sees what comes after the present time. */
const FUTURE = 0.35;
const FONT = '12px system-ui, sans-serif';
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
}

export function draw(context: CanvasRenderingContext2D, view: View): void {
  const { fromMs, toMs, width, rowHeight, members, colours, atMs } = view;
  const canvas: Canvas = {
    ...view,
    context,
    x: (ms) => ((ms - fromMs) / (toMs - fromMs)) * width,
    y: (member) => (member + 0.5) * rowHeight,
    bottom: members * rowHeight,
  };
  const height = heightOf(members, rowHeight);
  context.font = FONT;
  context.textBaseline = 'middle';
  context.fillStyle = colours.raised;
  context.fillRect(0, 0, width, height);
  drawOverlaps(canvas);
  drawRows(canvas);
  drawPeriods(canvas);
  drawMessages(canvas);
  drawPartitions(canvas);
  const now = canvas.x(atMs);
  context.globalAlpha = 1 - FUTURE;
  context.fillStyle = colours.raised;
  context.fillRect(now, 0, width - now, height - AXIS_HEIGHT);
  drawWrites(canvas);
  drawAxis(canvas);
  context.fillStyle = colours.ink;
  context.fillRect(now - 1, 0, 2, height - AXIS_HEIGHT);
}

function drawOverlaps({ context, picture, x, bottom, colours, fromMs, toMs }: Canvas): void {
  for (const overlap of picture.overlaps) {
    if (overlap.toMs < fromMs || overlap.fromMs > toMs) continue;
    const [left, right] = [x(overlap.fromMs), x(overlap.toMs)];
    context.globalAlpha = 0.45;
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
  context.strokeStyle = colours.faint;
  context.strokeRect(-1, bottom, width + 2, RESOURCE_HEIGHT);
}

function drawPeriods({ context, picture, x, y, rowHeight, colours, fromMs, toMs }: Canvas): void {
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
        context.strokeStyle = colours.ink;
        context.strokeRect(left, middle - half, length, 2 * half);
        context.fillStyle = colours.ink;
        if (period.token !== undefined && length > 50)
          context.fillText(`${period.token}`, left + 4, middle);
        break;
      case 'paused':
        context.fillStyle = colours.ink;
        for (let x = left; x < left + length; x += 5) {
          context.fillRect(x, middle - half, 1.5, 2 * half);
        }
        break;
      case 'crashed':
        context.fillStyle = colours.raised;
        context.fillRect(left, middle - half, length, 2 * half);
        context.fillStyle = colours.ink;
        context.fillText('✕ crashed', left + 2, middle);
    }
  }
}

function drawMessages(canvas: Canvas): void {
  const { context, picture, members, x, y, colours, fromMs, toMs } = canvas;
  const seen = picture.messages.filter(({ atMs, arrivesAtMs, from, to }) => {
    const endMs = arrivesAtMs === Number.POSITIVE_INFINITY ? atMs : arrivesAtMs;
    return atMs <= toMs && endMs >= fromMs && from < members && to < members;
  });
  context.strokeStyle = colours.faint;
  context.fillStyle = colours.ink;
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
    if (isLost) context.fillText('×', endX - 3, endY);
    else if (seen.length <= NAMED_MESSAGES_MAX)
      context.fillText(type.toLowerCase(), (x(atMs) + endX) / 2 + 4, (y(from) + endY) / 2);
  }
  context.stroke();
}

function drawPartitions({ context, picture, x, bottom, colours, members }: Canvas): void {
  context.fillStyle = colours.ink;
  for (const fault of picture.faults) {
    if (fault.type !== 'partition') continue;
    const left = x(fault.atMs);
    for (let top = 0; top < bottom; top += 8) context.fillRect(left, top, 2, 4);
    const groups = fault.groups.filter((group) => group.length < members);
    const text = groups.length === 0 ? 'reconnected' : groups.map((g) => g.join('+')).join(' | ');
    context.fillText(text, left + 5, 7);
  }
}

/** The room that the name of a write needs. */
const WRITE_WIDTH = 50;

function drawWrites(canvas: Canvas): void {
  const { context, picture, x, width, bottom, colours, fromMs, toMs, atMs: nowMs } = canvas;
  const middle = bottom + RESOURCE_HEIGHT / 2;
  const seen = picture.writes.filter(({ atMs }) => atMs >= fromMs && atMs <= toMs);
  context.fillStyle = colours.ink;
  for (const [i, { atMs, member, result }] of seen.entries()) {
    context.globalAlpha = atMs > nowMs ? FUTURE : 1;
    const left = x(atMs);
    context.fillRect(left, bottom, 1, RESOURCE_HEIGHT);
    const next = seen[i + 1];
    const hasRoom = !next || x(next.atMs) - left > WRITE_WIDTH;
    if (result === 'accepted' && hasRoom) context.fillText(`✓ by ${member}`, left + 4, middle);
  }
  context.font = `bold ${FONT}`;
  for (const { atMs, member, result } of seen.filter((write) => write.result !== 'accepted')) {
    context.globalAlpha = atMs > nowMs ? FUTURE : 1;
    const text = `${result === 'stale' ? '⚠ late write accepted' : '✕ refused'}: member ${member}`;
    const [back, front] =
      result === 'stale' ? [colours.alarm, colours.raised] : [colours.raised, colours.ink];
    const length = context.measureText(text).width + 8;
    const left = Math.min(x(atMs), width - length);
    const box = [left, bottom + 5, length, 24] as const;
    context.fillStyle = back;
    context.fillRect(...box);
    context.strokeStyle = colours.ink;
    context.strokeRect(...box);
    context.fillStyle = front;
    context.fillText(text, left + 4, middle);
  }
  context.font = FONT;
  context.globalAlpha = 1;
}

/** The next of 1, 2, 5, 10, 20 … */
export function roundUp(value: number): number {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].find((factor) => factor * power >= value * 0.999)! * power;
}

const numbers = new Intl.NumberFormat('en', { maximumFractionDigits: 3 });

export function formatMs(ms: number): string {
  return ms >= 1_000 ? `${numbers.format(ms / 1_000)} s` : `${numbers.format(ms)} ms`;
}

function drawAxis({ context, width, x, bottom, colours, fromMs, toMs }: Canvas): void {
  const stepMs = roundUp((90 * (toMs - fromMs)) / width);
  context.fillStyle = colours.faint;
  for (let ms = Math.ceil(fromMs / stepMs) * stepMs; ms <= toMs; ms += stepMs) {
    context.fillRect(x(ms), bottom + RESOURCE_HEIGHT, 1, 5);
    context.fillText(formatMs(ms), x(ms) + 3, bottom + RESOURCE_HEIGHT + 12);
  }
}
