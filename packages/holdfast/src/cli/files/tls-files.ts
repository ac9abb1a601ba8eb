/** Reads the certificates, keys, and revocation lists for commands that serve TLS. */
import type { TlsOptions } from 'node:tls';
import { invalidArgument } from '../../model/errors.ts';
import { checkOptionDependencies } from '../options.ts';
import { readFile } from './read-file.ts';

/** A command's TLS options. */
export interface CertificateFiles {
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
  readonly clientCa?: string | undefined;
  readonly clientCrl?: string | undefined;
  readonly certificateUsers?: boolean | undefined;
  readonly ciphers?: string | undefined;
}

const PEM_LIST = /-----BEGIN X509 CRL-----.+?-----END X509 CRL-----/gs;

export function tlsFrom(files: CertificateFiles): TlsOptions | undefined {
  const { cert, key, clientCa: ca, clientCrl: crl, ciphers } = files;
  checkOptionDependencies(files, {
    cert: 'key',
    key: 'cert',
    clientCa: 'cert',
    clientCrl: 'clientCa',
    certificateUsers: 'clientCa',
    ciphers: 'cert',
  });
  if (cert === undefined || key === undefined) return undefined;
  return {
    cert: readFile(cert),
    key: readFile(key),
    ...(ca !== undefined
      ? { ca: readCaFile(ca), requestCert: true, rejectUnauthorized: true }
      : {}),
    ...(crl !== undefined ? { crl: revocationLists(readFile(crl)) } : {}),
    ...(ciphers ? { ciphers } : {}),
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

/**
 * Returns one PEM string per revocation list, because Node.js only reads the first list in a
 * string. It also converts DER, a common format that etcd can read but Node.js can't.
 */
function revocationLists(bytes: Buffer): string[] {
  const text = bytes.toString();
  if (text.includes('-----BEGIN')) return text.match(PEM_LIST) ?? [text];
  const lines = bytes.toString('base64').match(/.{1,64}/g) ?? [];
  return [['-----BEGIN X509 CRL-----', ...lines, '-----END X509 CRL-----', ''].join('\n')];
}
