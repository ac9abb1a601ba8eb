/**
 * Errors of access control. They are looked up by message text, because that is how etcd clients recognise them. Their
 * codes are in the status table of the protocol.
 */
import type { HoldfastError } from '../../model/errors.ts';
import { rpcError, STATUS, type StatusName } from '../../wire/messages/status.ts';

const PREFIX = 'etcdserver: ';
const NAMES = new Map(
  Object.entries(STATUS).map(([name, { message }]) => [message, name as StatusName]),
);

export function refusal(text: string): HoldfastError {
  const name = NAMES.get(PREFIX + text);
  if (name === undefined) throw new Error(`"${text}" is not an error message of etcd`);
  return rpcError(name);
}
