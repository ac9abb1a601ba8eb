/** The style sheet's colors, for drawing on a canvas. They follow the light or dark mode. */
import { signal } from '@preact/signals';

const NAMES = ['ink', 'faint', 'edge', 'raised', 'well', 'accent', 'late', 'alarm'] as const;
export type Colors = Readonly<Record<(typeof NAMES)[number], string>>;

function readColors(): Colors {
  const { documentElement: element } = document;
  const entries = NAMES.map((name) => {
    element.style.color = `var(--${name})`;
    return [name, getComputedStyle(element).color];
  });
  element.style.color = '';
  return Object.fromEntries(entries) as Colors;
}

export const colors = signal(readColors());
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => {
  colors.value = readColors();
});
