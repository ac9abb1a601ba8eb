/** The client for the console's HTTP handler, which works with every backend. */
import { computed, signal } from '@preact/signals';
import type { LockRequest } from '../../holdfast/src/backend/contract.ts';
import { ERROR_CODES, type ErrorCode, HoldfastError } from '../../holdfast/src/model/errors.ts';
import {
  type About,
  type Action,
  CONSOLE_HEADER,
  type Reads,
} from '../../holdfast/src/operator/console/protocol.ts';
import { orUnavailable, readLines } from './network.ts';
import type { Query } from './route.ts';

/** How this console is set up. It's `undefined` until the server has responded. */
export const about = signal<About | undefined>(undefined);
export const program = computed(() => about.value?.program ?? 'holdfast');
export const namespace = computed(() => about.value?.namespace ?? '');
/** Counts the user's actions. Pages reload their data when it changes, to show the result. */
export const actionCount = signal(0);

export async function read<N extends keyof Reads>(
  name: N,
  query: Query,
  stop?: AbortSignal,
): Promise<Reads[N]> {
  return (await (await send(name, query, { signal: stop ?? null })).json()) as Reads[N];
}

export async function act(action: Action, query: Query, body?: string): Promise<unknown> {
  const response = await send(action, query, { method: 'POST', body: body ?? null });
  actionCount.value++;
  return await response.json();
}

export async function* followHolders(
  name: string,
  stop: AbortSignal,
): AsyncGenerator<readonly LockRequest[]> {
  const { body } = await send('holders', { name }, { signal: stop });
  for await (const line of readLines(body!)) yield JSON.parse(line);
}

async function send(api: string, query: Query, init: RequestInit): Promise<Response> {
  const headers = { [CONSOLE_HEADER]: '1' };
  const search = new URLSearchParams({ api, ...query });
  const response = await orUnavailable(
    fetch(`?${search}`, { ...init, headers, redirect: 'manual' }),
  );
  if (response.type === 'opaqueredirect')
    throw new HoldfastError('unauthenticated', "You aren't signed in. Reload the page to sign in.");
  if (response.ok) return response;
  const { type = '', detail = `The request failed with HTTP status ${response.status}.` } =
    await response.json().catch(() => ({}));
  const code = type.replace('urn:holdfast:', '');
  throw new HoldfastError(
    Object.hasOwn(ERROR_CODES, code) ? (code as ErrorCode) : 'unavailable',
    detail,
  );
}
