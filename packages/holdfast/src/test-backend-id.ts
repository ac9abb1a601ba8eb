/**
 * Recognizes the backends that the tests of this process keep in memory. Each of them counts its tokens from 1 and ends with
 * its test. So database guards keep their marks and runs apart, where they cannot lock the application or the next test out.
 */
import { toHex } from './base/bytes.ts';
import { systemRandom } from './base/node/system.ts';

/** Differs from process to process, so that a grant that another process has sent is never taken for that of a test. */
let prefix: string | undefined;
let count = 0;

/** By the `properties` of a test's backend, which its wrappers share. Calls without a grant find the backend ID here. */
export const testBackendIds = new WeakMap<object, string>();

export function newTestBackendId(): string {
  prefix ??= `memory-${toHex(systemRandom.bytes(8))}-`;
  return prefix + ++count;
}

export function isTestBackendId(backendId: string | undefined): backendId is string {
  return prefix !== undefined && backendId?.startsWith(prefix) === true;
}
