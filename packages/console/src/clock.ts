/** Formats times, and exposes the clock as a signal so that ages and bars update as time passes. */
import { signal } from '@preact/signals';

export const now = signal(Date.now());

/**
 * Whether this tab is visible. Hidden tabs don't send requests, because over HTTP/1.1, a browser
 * only opens six connections to a server, and all of its tabs share them.
 */
export const visible = signal(!document.hidden);

document.addEventListener('visibilitychange', () => {
  visible.value = !document.hidden;
});

export function startClock(): void {
  setInterval(() => {
    if (visible.value) now.value = Date.now();
  }, 250);
}

/** Formats a duration in a single unit, such as `3.2 s`, `4 min`, or `5 h`. */
export function formatDuration(ms: number): string {
  if (ms < 0) return '0 s';
  if (ms < 10_000) return `${(ms / 1_000).toFixed(1)} s`;
  if (ms < 120_000) return `${Math.round(ms / 1_000)} s`;
  if (ms < 7_200_000) return `${Math.round(ms / 60_000)} min`;
  if (ms < 172_800_000) return `${Math.round(ms / 3_600_000)} h`;
  return `${Math.round(ms / 86_400_000)} d`;
}

/** Like `formatDuration`, but with milliseconds for anything under a second. */
export function formatElapsed(ms: number): string {
  return ms < 1_000 ? `${Math.max(0, Math.round(ms))} ms` : formatDuration(ms);
}

export function formatDateTime(ms: number): string {
  const format = { dateStyle: 'medium', timeStyle: 'medium', hourCycle: 'h23' } as const;
  return new Date(ms).toLocaleString(undefined, format);
}

export function formatTime(ms: number): string {
  return new Date(ms).toLocaleTimeString(undefined, { hourCycle: 'h23' });
}
