/** Reads certificates, keys and revocation lists from files, and again when the files change. */
import { createSecureContext, type TlsOptions } from 'node:tls';
import type { Clock } from '../../base/clock.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkOptionDependencies } from '../options.ts';
import { readFile } from '../read-file.ts';
import { expiryWarnings, validityPeriods } from './certificate-expiry.ts';

/** The options of `holdfast serve` that concern TLS. */
export interface CertificateFiles {
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
  readonly clientCa?: string | undefined;
  readonly clientCrl?: string | undefined;
  readonly certificateUsers?: boolean | undefined;
  readonly ciphers?: string | undefined;
}

const POLL_MS = 2_000;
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

export interface CertificateListener {
  readonly onChange: (tls: TlsOptions) => void;
  /** The files have become invalid, for example while they are being replaced. */
  readonly onError: (reason: string) => void;
  /** A file has expired, or a tenth of its period is left. */
  readonly onExpiry: (warning: string) => void;
}

/**
 * Reports new contents of the files. `used` is what the server has loaded from them: they may have changed since then.
 * Files are compared by content, because Kubernetes updates them by swapping symbolic links in their path. Invalid
 * contents, such as a new certificate without its key, are reported once, and the former ones remain in use. Returns a
 * function that stops the polling.
 */
export function followCertificates(
  files: CertificateFiles,
  used: TlsOptions | undefined,
  clock: Clock,
  { onChange, onError, onExpiry }: CertificateListener,
): () => void {
  if (!used) return () => {};
  let known = fingerprint(used);
  let reported = '';
  let periods = validityPeriods(used);
  let warnings: readonly string[] = [];
  const warn = (): void => {
    const found = expiryWarnings(periods, clock.wall());
    for (const warning of found) if (!warnings.includes(warning)) onExpiry(warning);
    warnings = found;
  };
  const poll = (): void => {
    try {
      const tls = tlsFrom(files)!;
      const found = fingerprint(tls);
      if (found !== known) {
        createSecureContext(tls);
        known = found;
        periods = validityPeriods(tls);
        onChange(tls);
      }
      reported = '';
    } catch (error) {
      const { message } = error as Error;
      if (message !== reported) onError(message);
      reported = message;
    }
    warn();
    cancel = clock.wakeAt(clock.now() + POLL_MS, poll);
  };
  warn();
  let cancel = clock.wakeAt(clock.now() + POLL_MS, poll);
  return () => cancel();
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

function fingerprint({ cert, key, ca, crl }: TlsOptions): string {
  return [cert, key, ca, crl].map(String).join('\n');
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
