/**
 * Warns before the server's certificate or revocation list expires, because clients can't connect
 * once it does.
 */
import { X509Certificate } from 'node:crypto';
import type { TlsOptions } from 'node:tls';

/** The validity period of a file, and the command-line option that names the file. */
export interface ValidityPeriod {
  readonly option: string;
  readonly fromMs: number;
  readonly untilMs: number;
}

export function validityPeriods({ cert, crl }: TlsOptions): readonly ValidityPeriod[] {
  const { validFrom, validTo } = new X509Certificate(cert as Buffer);
  const own = { option: '--cert', fromMs: Date.parse(validFrom), untilMs: Date.parse(validTo) };
  return [own, ...[crl ?? []].flat().flatMap((list) => crlPeriod(String(list)))];
}

/**
 * Node.js cannot parse revocation lists, so this searches the DER bytes for `thisUpdate` and `nextUpdate`. They are the
 * only adjacent timestamps in the list. The `..` matches the tag and the length of the second.
 */
function crlPeriod(pem: string): readonly ValidityPeriod[] {
  const [, base64 = ''] = /-----BEGIN X509 CRL-----([^-]*)/.exec(pem) ?? [];
  const der = Buffer.from(base64, 'base64').toString('latin1');
  const [, from, until] = /(\d{12}|\d{14})Z..(\d{12}|\d{14})Z/s.exec(der) ?? [];
  if (from === undefined || until === undefined) return [];
  return [{ option: '--client-crl', fromMs: parseTime(from), untilMs: parseTime(until) }];
}

/** Parses `YYMMDDhhmmss`, which is used until 2049, and the same with four digits for the year. */
function parseTime(digits: string): number {
  const parts = /(....)(..)(..)(..)(..)(..)/;
  return Date.parse(digits.padStart(14, '20').replace(parts, '$1-$2-$3T$4:$5:$6Z'));
}

/** Returns a warning for each file that has expired, or has less than a tenth of its period left. */
export function expiryWarnings(
  periods: readonly ValidityPeriod[],
  wallMs: number,
): readonly string[] {
  return periods
    .filter(({ fromMs, untilMs }) => untilMs - wallMs < (untilMs - fromMs) / 10)
    .map(({ option, untilMs }) => {
      const verb = wallMs < untilMs ? 'expires' : 'expired';
      const at = new Date(untilMs).toISOString();
      return `The ${option} file ${verb} at ${at}. Replace it, because new connections fail after that time.`;
    });
}
