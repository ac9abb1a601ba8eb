/** Reloads certificates, keys, and revocation lists when their files change. */
import { createSecureContext, type TlsOptions } from 'node:tls';
import type { Clock } from 'holdfast';
import { type CertificateFiles, tlsFrom } from 'holdfast/internal';
import { expiryWarnings, validityPeriods } from './certificate-expiry.ts';

const POLL_MS = 2_000;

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

function fingerprint({ cert, key, ca, crl }: TlsOptions): string {
  return [cert, key, ca, crl].map(String).join('\n');
}
