/** Shared by `holdfast store advance` and `holdfast store adopt`. */

import type { EpochRequest } from '../../backend/contract.ts';
import { systemClock } from '../../base/node/system.ts';
import { connect } from '../../client/client.ts';
import { HoldfastError } from '../../model/errors.ts';
import { checkAdvance, tokenByClock } from '../../model/new-epoch.ts';
import type { Token } from '../../model/token.ts';
import { request } from '../requests.ts';
import { openStore } from './open-store.ts';

/**
 * Advances the store's fencing tokens past both `wanted.above` and the token derived from the
 * clock. All future tokens are higher than the one that this returns.
 */
export async function beginEpoch(url: string, wanted: Omit<EpochRequest, 'after'>): Promise<Token> {
  checkAdvance(wanted.above);
  await using backend = await openStore(url);
  await using locks = await connect(backend);
  const above = Math.max(wanted.above, tokenByClock(systemClock.wall()));
  const { epoch: after } = await request(locks, (signal) => backend.status(signal));
  const { lastToken, backendId } = await request(locks, (signal) =>
    backend.beginEpoch({ ...wanted, after, above }, signal),
  );
  if (lastToken >= above && backendId === (wanted.backendId ?? backendId)) return lastToken;
  throw new HoldfastError(
    'conflict',
    'Another process advanced the tokens at the same time. Try again.',
  );
}
