/** Reads the certificates, keys and revocation lists of a command that listens with TLS. */
import type { TlsOptions } from 'node:tls';
import { invalidArgument } from '../../model/errors.ts';
import { checkOptionDependencies } from '../options.ts';
import { readFile } from './read-file.ts';

/** The options of a command that concern TLS. */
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
 * Refuses a CA file without certificates, such as one that is being replaced. Node.js would accept it, and then trust
 * other CAs or none.
 */
function readCaFile(path: string): Buffer {
  const bytes = readFile(path);
  if (bytes.includes('CERTIFICATE-----')) return bytes;
  throw invalidArgument(`--client-ca: ${path} contains no certificate in PEM format`);
}

/**
 * Returns one PEM string per revocation list, because Node.js reads only the first list of a string. Lists are often
 * published as DER, which etcd can read, but Node.js cannot.
 */
function revocationLists(bytes: Buffer): string[] {
  const text = bytes.toString();
  if (text.includes('-----BEGIN')) return text.match(PEM_LIST) ?? [text];
  const lines = bytes.toString('base64').match(/.{1,64}/g) ?? [];
  return [['-----BEGIN X509 CRL-----', ...lines, '-----END X509 CRL-----', ''].join('\n')];
}
