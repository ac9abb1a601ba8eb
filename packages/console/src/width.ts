/**
 * The console's own width, which is less than the window's if something else is shown next to it.
 */
import { computed, signal } from '@preact/signals';

/** The widest console, in pixels, that gets the narrow layout. It must match the style sheets. */
const NARROW_MAX = 860;

export const width = signal(innerWidth);
export const isNarrow = computed(() => width.value <= NARROW_MAX);

const observer = new ResizeObserver(([entry]) => {
  width.value = entry!.contentRect.width;
});

/** The `ref` of the console's outermost element. */
export function trackWidth(element: Element | null): void {
  if (element) observer.observe(element);
  else observer.disconnect();
}
