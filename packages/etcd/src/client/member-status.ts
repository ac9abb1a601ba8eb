/** Reads a cluster member's status. Some etcd releases, such as 3.5.30, only let root read it. */
import { HoldfastError } from 'holdfast';
import type { Channel } from './channel.ts';
import { ALARMS, STATUS } from './grpc/messages.ts';

// The values of etcd's enum.
const ALARM_TYPE = { noSpace: 1, corrupt: 2 };

/** Returns `undefined` if this user isn't allowed to see the version. */
export async function readVersion(channel: Channel): Promise<string | undefined> {
  return (await channel.unary(STATUS, {}, { effect: 'read' }).catch(ignoreDenial))?.version;
}

/** Reports no alarms if this user isn't allowed to see them. */
export async function readAlarms(
  channel: Channel,
): Promise<{ isFull: boolean; isCorrupt: boolean }> {
  const response = await channel.unary(ALARMS, {}, { effect: 'read' }).catch(ignoreDenial);
  const types = new Set(response?.alarms.map(({ type }) => type));
  return { isFull: types.has(ALARM_TYPE.noSpace), isCorrupt: types.has(ALARM_TYPE.corrupt) };
}

function ignoreDenial(error: unknown): undefined {
  if (!HoldfastError.is(error, 'permission-denied')) throw error;
}
