/** Reads the certificates and keys for commands that serve TLS. */
import type { TlsOptions } from 'node:tls';
import { invalidArgument } from '../../model/errors.ts';
import { checkOptionDependencies } from '../options.ts';
import { readFile } from './read-file.ts';

/** A command's TLS options. */
export interface CertificateFiles {
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
  readonly clientCa?: string | undefined;
}

export function tlsFrom(files: CertificateFiles): TlsOptions | undefined {
  const { cert, key, clientCa: ca } = files;
  checkOptionDependencies(files, {
    cert: 'key',
    key: 'cert',
    clientCa: 'cert',
  });
  if (cert === undefined || key === undefined) return undefined;
  return {
    cert: readFile(cert),
    key: readFile(key),
    ...(ca !== undefined
      ? { ca: readCaFile(ca), requestCert: true, rejectUnauthorized: true }
      : {}),
  };
}

/**
 * Rejects a CA file that has no certificates, which can happen while it's being replaced. Node.js
 * would accept the file, and then trust either the wrong CAs or none at all.
 */
function readCaFile(path: string): Buffer {
  const bytes = readFile(path);
  if (bytes.includes('CERTIFICATE-----')) return bytes;
  throw invalidArgument(`--client-ca: ${path} contains no certificates in PEM format.`);
}
