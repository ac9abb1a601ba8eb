/** Polls the demo's state, and sends the visitor's clicks to it. */
import { signal } from '@preact/signals';
import type { DemoState } from '../protocol.ts';

const POLL_MS = 250;
const TIMEOUT_MS = 5_000;

export const demo = signal<DemoState | undefined>(undefined);
export const isReachable = signal(true);

export async function poll(): Promise<void> {
  if (!document.hidden) await request('GET', 'demo/state');
  setTimeout(poll, POLL_MS);
}

export function press(button: string): Promise<void> {
  return request('POST', `demo/press?${new URLSearchParams({ button })}`);
}

export function restartDeadWorkers(): Promise<void> {
  return request('POST', 'demo/restart');
}

async function request(method: 'GET' | 'POST', path: string): Promise<void> {
  try {
    const response = await fetch(path, { method, signal: AbortSignal.timeout(TIMEOUT_MS) });
    demo.value = await response.json();
    isReachable.value = true;
  } catch {
    isReachable.value = false;
  }
}
