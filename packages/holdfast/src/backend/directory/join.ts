/**
 * Joins a directory, as its owner or as a guest. If the owner has ended or does not answer, the guests try to take
 * over, and one of them succeeds (`storage/file/owner.ts`).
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
  /** The socket of an owner that is known not to answer. */
  readonly unresponsiveSocket: string | undefined;
  readonly signal: AbortSignal;
}

export interface Joined {
  readonly member: Membership;
  /** A store that was deleted and created again has another id. */
  readonly storeId: string;
}

/** How long another process may take to open or close the store. */
const TAKEOVER_MS = 8_000;
/** Frequent attempts of many processes would slow down the one that opens the store. */
const RETRY_MS_MAX = 500;

/** Errors: `unavailable`, and those of a bad directory. */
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
      // On a busy machine, it can take until after the deadline to find that an owner does not answer.
      const silent = member?.unresponsiveSocket;
      const isNewlySilent = silent !== undefined && silent !== unresponsiveSocket;
      if (isLastAttempt && !isNewlySilent) throw notJoined(path, error);
      // This attempt may have waited for a slow owner until that has ended, so one more follows the deadline.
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
  const text = `cannot use the store at ${path}: ${errorMessage(cause)}; try again, or stop that process`;
  return new HoldfastError('unavailable', text, { cause });
}

function otherVersion(path: string): HoldfastError {
  const text = `another version of Holdfast owns the store at ${path}: use one version in all processes`;
  return new HoldfastError('unsupported', text);
}
