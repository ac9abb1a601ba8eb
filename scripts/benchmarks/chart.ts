/** Draws a grouped bar chart as SVG. The chart has its own background, so it's readable in light and dark themes. */

/** Bar values, keyed by group and then by label. */
export type Groups = Readonly<Record<string, Readonly<Record<string, number>>>>;

const WIDTH = 560;
const BAR = { x: 170, widthMax: 320 };
const ROW = 22;

export function drawBars(title: string, groups: Groups): string {
  const largest = Math.max(...Object.values(groups).flatMap(Object.values));
  const parts = [`<text x="16" y="28" font-size="16" font-weight="bold">${title}</text>`];
  let y = 28;
  for (const [group, bars] of Object.entries(groups)) {
    y += ROW + 10;
    parts.push(`<text x="16" y="${y}" font-weight="bold">${group}</text>`);
    for (const [label, value] of Object.entries(bars)) {
      y += ROW;
      const width = Math.ceil((value / largest) * BAR.widthMax);
      const color = /holdfast/i.test(group + label) ? '#0f766e' : '#9ca3af';
      parts.push(
        `<text x="${BAR.x - 8}" y="${y}" text-anchor="end">${label}</text>`,
        `<rect x="${BAR.x}" y="${y - 13}" width="${width}" height="16" fill="${color}"/>`,
        `<text x="${BAR.x + width + 6}" y="${y}">${value.toLocaleString('en-US')}</text>`,
      );
    }
  }
  return `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" viewBox="0 0 ${WIDTH} ${y + 18}" font-family="sans-serif" font-size="14" fill="#1f2937">
<title>${title}</title>
<rect width="100%" height="100%" rx="8" fill="#f6f6f7"/>
${parts.join('\n')}
</svg>
`;
}
