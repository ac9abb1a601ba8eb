/**
 * Recognizes the in-memory backends that tests create in this process. Each one starts its tokens
 * at 1 and only lasts for one test. Database guards therefore store their high-water marks and runs
 * separately, where they can't lock out the application or the next test.
 */
import { toHex } from './base/bytes.ts';
import { systemRandom } from './base/node/system.ts';

/**
 * The prefix is random for each process, so a grant sent by another process is never mistaken for a
 * test's grant.
 */
let prefix: string | undefined;
let count = 0;

/**
 * Lets calls that don't have a grant look up a test backend's ID. It's keyed by the backend's
 * `properties` object, which wrappers share.
 */
export const testBackendIds = new WeakMap<object, string>();

export function newTestBackendId(): string {
  prefix ??= `memory-${toHex(systemRandom.bytes(8))}-`;
  return prefix + ++count;
}

export function isTestBackendId(backendId: string | undefined): backendId is string {
  return prefix !== undefined && backendId?.startsWith(prefix) === true;
}
