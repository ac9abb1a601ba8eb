import { expect, test } from 'vitest';
import { faultOf } from './faults.ts';

const faultFor = (severity: string, code: string) =>
  faultOf(Object.assign(new Error('text'), { severity, code }));

test.each([
  ['a pooler has lost its server', 'FATAL', 'XX000'],
  ['a sync has failed', 'PANIC', '58030'],
  ['the disk was full at a sync', 'PANIC', '53100'],
  ['a session has timed out', 'FATAL', '25P04'],
  ['the server does not know the outcome', 'ERROR', '40003'],
  ['the answer is too large', 'ERROR', '54000'],
  ['the code is unknown', 'ERROR', 'Z1234'],
])('a request may have been applied if %s', (_, severity, code) => {
  const uncertain = { code: 'unavailable', mayBeApplied: true, canRetry: true };
  expect(faultFor(severity, code)).toMatchObject(uncertain);
});

test.each([
  ['22P02', 'internal'],
  ['P0001', 'internal'],
  ['53100', 'no-space'],
  ['40001', 'unavailable'],
])('the error %s of a statement has rolled it back', (state, code) => {
  expect(faultFor('ERROR', state)).toMatchObject({ code, mayBeApplied: false });
});

test.each([
  ['28P01', 'unauthenticated'],
  ['28000', 'unauthenticated'],
  ['42501', 'permission-denied'],
  ['3D000', 'not-found'],
])('the refusal %s of a connection is reported as %s, and not retried', (state, code) => {
  expect(faultFor('FATAL', state)).toMatchObject({ code, mayBeApplied: false, canRetry: false });
});
