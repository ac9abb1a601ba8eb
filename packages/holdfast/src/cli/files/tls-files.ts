/** Reads the certificate and key for a command that serves TLS. */
import type { TlsOptions } from 'node:tls';
import { invalidArgument } from '../../model/errors.ts';
import { readFile } from './read-file.ts';

/** A command's `--cert` and `--key` options. */
export interface CertificateFiles {
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}

export function tlsFrom({ cert, key }: CertificateFiles): TlsOptions | undefined {
  if (cert === undefined && key === undefined) return undefined;
  if (cert === undefined || key === undefined) {
    throw invalidArgument('To serve TLS, pass both --cert and --key.');
  }
  return { cert: readFile(cert), key: readFile(key) };
}
