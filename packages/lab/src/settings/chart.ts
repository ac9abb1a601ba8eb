/** Draws the figures of settings as SVG: a bar for each measured figure, with a line where theory expects its end. */
import { formatFigure } from './format.ts';
import type { Figure, Setting } from './setting.ts';

export interface Result {
  readonly setting: Setting;
  readonly figures: readonly Figure[];
}

const WIDTH = 760;
const BAR_X = 330;
const BAR_WIDTH = 300;
const ROW = 24;

function escapeText(text: string): string {
  return text.replaceAll('&', '&amp;').replaceAll('<', '&lt;');
}

function text(x: number, y: number, content: string, style = ''): string {
  return `<text x="${x}" y="${y}"${style}>${escapeText(content)}</text>`;
}

export function drawCharts(results: readonly Result[]): string {
  const parts: string[] = [];
  let y = 0;
  for (const { setting, figures } of results) {
    y += 2 * ROW;
    parts.push(text(10, y, setting.title, ' font-size="17" font-weight="bold"'));
    for (const what of new Set(figures.map((figure) => figure.what))) {
      y += ROW;
      parts.push(text(10, y, what, ' font-weight="bold"'));
      const group = figures.filter((figure) => figure.what === what);
      parts.push(...drawBars(group, y));
      y += group.length * ROW;
    }
  }
  y += 2 * ROW;
  parts.push(text(10, y, 'Bars: measured in the run. Red lines: theory.', ' fill="#666"'));
  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${y + ROW}" font-family="sans-serif" font-size="13">
<rect width="100%" height="100%" fill="white"/>
${parts.join('\n')}
</svg>`;
}

/** Figures of one kind, with a common scale, below `y`. */
function drawBars(figures: readonly Figure[], y: number): string[] {
  const greatest = Math.max(...figures.flatMap(({ theory = 0, measured }) => [theory, measured]));
  const scale = greatest > 0 ? BAR_WIDTH / greatest : 0;
  return figures.flatMap(({ choice, theory, measured, unit }, i) => {
    const rowY = y + (i + 1) * ROW;
    return [
      text(10, rowY, choice),
      `<rect x="${BAR_X}" y="${rowY - 12}" width="${measured * scale}" height="14" fill="#4a90d9"/>`,
      theory === undefined
        ? ''
        : `<path d="M${BAR_X + theory * scale} ${rowY - 15}v20" stroke="#d9534f" stroke-width="2"/>`,
      text(BAR_X + BAR_WIDTH + 12, rowY, formatFigure(measured, unit)),
    ];
  });
}
