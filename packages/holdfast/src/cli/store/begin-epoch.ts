/** What `holdfast store advance` and `holdfast store adopt` share. */

import type { EpochRequest } from '../../backend/contract.ts';
import { systemClock } from '../../base/node/system.ts';
import { connect } from '../../client/client.ts';
import { HoldfastError } from '../../model/errors.ts';
import { checkRaise, revisionByClock } from '../../model/new-epoch.ts';
import type { Token } from '../../model/token.ts';
import { request } from '../requests.ts';
import { openStore } from './open-store.ts';

/** Later tokens are above the clock, above `above`, and above the token that is returned. */
export async function beginEpoch(url: string, wanted: Omit<EpochRequest, 'after'>): Promise<Token> {
  checkRaise(0, wanted.above);
  await using backend = await openStore(url);
  await using locks = await connect(backend);
  const above = Math.max(wanted.above, revisionByClock(systemClock.wall()));
  const { epoch: after } = await request(locks, (signal) => backend.status(signal));
  const { lastToken, backendId } = await request(locks, (signal) =>
    backend.beginEpoch({ ...wanted, after, above }, signal),
  );
  if (lastToken >= above && backendId === (wanted.backendId ?? backendId)) return lastToken;
  throw new HoldfastError(
    'conflict',
    'another process has raised the tokens at the same time: try again',
  );
}
