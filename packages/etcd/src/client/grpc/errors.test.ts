/** Tests how gRPC statuses map to error codes and outcomes. */

import { status } from '@grpc/grpc-js';
import { expect, test } from 'vitest';
import { toError, toWatchError } from './errors.ts';

test.each([
  [status.UNAVAILABLE, 'etcdserver: no leader', 'unavailable'],
  [status.PERMISSION_DENIED, 'etcdserver: permission denied', 'permission-denied'],
  [status.RESOURCE_EXHAUSTED, 'etcdserver: too many requests', 'resource-exhausted'],
  [status.INVALID_ARGUMENT, 'etcdserver: user name is empty', 'unauthenticated'],
])('a write that fails with status %i and "%s" was rejected', (code, details, expected) => {
  expect(toError({ code, details }, true)).toMatchObject({ code: expected, outcome: 'rejected' });
});

test.each([
  [status.UNAVAILABLE, 'etcdserver: request timed out', 'unavailable'],
  [status.UNAVAILABLE, 'etcdserver: leader changed', 'unavailable'],
  [status.RESOURCE_EXHAUSTED, 'etcdserver: mvcc: database space exceeded', 'no-space'],
  [status.RESOURCE_EXHAUSTED, 'Bandwidth exhausted or memory limit exceeded', 'unavailable'],
  [status.CANCELLED, 'Call cancelled', 'unavailable'],
  [status.UNIMPLEMENTED, 'Received HTTP status code 404', 'unavailable'],
  [status.UNAUTHENTICATED, 'Received HTTP status code 401', 'unauthenticated'],
  [status.INVALID_ARGUMENT, 'etcdserver: an error from a future release', 'unavailable'],
])(
  'a write that fails with status %i and "%s" may have been applied',
  (code, details, expected) => {
    expect(toError({ code, details }, true)).toMatchObject({ code: expected, outcome: 'unknown' });
    expect(toError({ code, details }, false)).toMatchObject({
      code: expected,
      outcome: 'rejected',
    });
  },
);

test.each([
  ['etcdserver: permission denied', 'permission-denied'],
  ['rpc error: code = Unauthenticated desc = etcdserver: invalid auth token', 'unauthenticated'],
  ['', 'unavailable'],
])('a watch that etcd cancels with "%s" fails with %s', (reason, code) => {
  expect(toWatchError(reason).code).toBe(code);
});
