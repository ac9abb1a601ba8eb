/**
 * Joins a directory as either its owner or a guest. If the owner exits or stops responding, the
 * guests race to take over and one of them wins (see `storage/file/owner.ts`).
 */
import { abortable } from '../../base/abort.ts';
import { backoff } from '../../base/backoff.ts';
import { systemClock, systemRandom } from '../../base/node/system.ts';
import { errorMessage, HoldfastError } from '../../model/errors.ts';
import { openingFailed } from '../../storage/file/errors.ts';
import { ownerOf } from '../../storage/file/owner.ts';
import { Guest, type GuestOptions } from './guest.ts';
import type { DirectorySettings } from './options.ts';
import { becomeOwner } from './owner.ts';
import { type Membership, PROTOCOL_VERSION } from './protocol.ts';

export interface JoinOptions extends DirectorySettings, GuestOptions {
  /** The socket of an owner that's known to be unresponsive. */
  readonly unresponsiveSocket: string | undefined;
  readonly signal: AbortSignal;
}

export interface Joined {
  readonly member: Membership;
  /** Changes if the store is deleted and recreated. */
  readonly storeId: string;
}

/** How long another process may take to open or close the store. */
const TAKEOVER_MS = 8_000;
/** Maximum backoff. Rapid retries from many processes would slow down the one opening the store. */
const RETRY_MS_MAX = 500;

/**
 * Throws `unavailable` if no owner responds in time, or another error if the directory is unusable.
 */
export async function joinDirectory(path: string, options: JoinOptions): Promise<Joined> {
  const untilMs = systemClock.now() + options.ownerTimeoutMs + TAKEOVER_MS;
  let { unresponsiveSocket } = options;
  let isLastAttempt = false;
  for (let attempt = 0; ; attempt++) {
    let member: Membership | undefined;
    try {
      member = await ownOrConnect(path, { ...options, unresponsiveSocket });
      const { version, storeId } = await abortable(member.call('hello', null), options.signal);
      if (version !== PROTOCOL_VERSION) throw otherVersion(path);
      return { member, storeId };
    } catch (error) {
      await member?.close();
      const mayPass = HoldfastError.is(error, 'store-in-use', 'unavailable');
      if (!mayPass) throw openingFailed(path, error);
      // On a busy machine, we may not find out that an owner is unresponsive until after the
      // deadline. Allow another attempt in that case.
      const silent = member?.unresponsiveSocket;
      const isNewlySilent = silent !== undefined && silent !== unresponsiveSocket;
      if (isLastAttempt && !isNewlySilent) throw notJoined(path, error);
      // Make one more attempt after the deadline, because this one may have spent all its time
      // waiting for a slow owner that has since exited.
      isLastAttempt = systemClock.now() > untilMs;
      unresponsiveSocket = silent;
    }
    const pauses = unresponsiveSocket ? 0 : attempt;
    await backoff(
      { clock: systemClock, random: systemRandom },
      pauses,
      RETRY_MS_MAX,
      options.signal,
    );
  }
}

async function ownOrConnect(path: string, options: JoinOptions): Promise<Membership> {
  try {
    return await becomeOwner(path, options, options.unresponsiveSocket);
  } catch (error) {
    const owner = HoldfastError.is(error, 'store-in-use') && ownerOf(path);
    if (!owner) throw error;
    return Guest.connect(path, owner, options);
  }
}

function notJoined(path: string, cause: unknown): HoldfastError {
  const text = `Can't use the store at ${path}. Try again, or stop the process that owns it. Cause: ${errorMessage(cause)}`;
  return new HoldfastError('unavailable', text, { cause });
}

function otherVersion(path: string): HoldfastError {
  const text = `A different version of Holdfast owns the store at ${path}. Use the same version in every process.`;
  return new HoldfastError('unsupported', text);
}
