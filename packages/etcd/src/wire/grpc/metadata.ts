/**
 * Handles gRPC metadata, which is a call's custom headers. Binary values (names ending in `-bin`)
 * aren't supported.
 */
import { invalidArgument } from 'holdfast/backend';
import type { Header } from '../http2/headers.ts';

/** The values are printable ASCII. */
export type Metadata = readonly Header[];

const NAME = /^(?!grpc-)(?!.*-bin$)[0-9a-z_.-]+$/;
const VALUE = /^[\x20-\x7e]*$/;

/** Header names that belong to HTTP/2 or gRPC, besides those that begin with `grpc-`. */
const RESERVED: ReadonlySet<string> = new Set([
  'content-type',
  'content-length',
  'te',
  'host',
  'connection',
  'user-agent',
]);

/** Header fields for metadata. Throws `invalid-argument` for invalid names or values. */
export function metadataFields(metadata: Metadata): Header[] {
  return metadata.map(([name, value]) => {
    const trimmed = value.trim();
    if (NAME.test(name) && !RESERVED.has(name) && VALUE.test(trimmed)) return [name, trimmed];
    const problem = `${JSON.stringify(name)} is not a valid name for metadata, or its value is not printable ASCII`;
    throw invalidArgument(problem);
  });
}
