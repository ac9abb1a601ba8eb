/** Checks an open connection against revocation lists. OpenSSL does so only during the handshake. */
import type { DetailedPeerCertificate, TLSSocket, TlsOptions } from 'node:tls';

const INTEGER = 0x02;
const TIME_TAGS = [0x17, 0x18];

/** Returns the DER bytes of lists in PEM format. */
export function decodeRevocationLists(crl: TlsOptions['crl']): Buffer {
  const bodies = String(crl).match(/(?<=-----BEGIN X509 CRL-----)[^-]*/g) ?? [];
  return Buffer.concat(bodies.map((body) => Buffer.from(body, 'base64')));
}

/**
 * Whether the lists name the serial number of the client's certificate, or that of an issuer. Another CA may have used
 * the same number. The client then connects again, and its handshake succeeds.
 */
export function mayBeRevoked(socket: TLSSocket, lists: Buffer): boolean {
  const chain = new Set<DetailedPeerCertificate>();
  let certificate = socket.getPeerCertificate(true);
  // A root is its own issuer.
  while (certificate?.serialNumber && !chain.has(certificate)) {
    chain.add(certificate);
    certificate = certificate.issuerCertificate;
  }
  return [...chain].some(({ serialNumber }) => hasEntry(lists, serialNumber));
}

/** Node.js cannot parse revocation lists. An entry begins with the serial number and a time. */
function hasEntry(lists: Buffer, serialNumber: string): boolean {
  // RFC 5280 forbids zero and negative numbers, but OpenSSL accepts them. A new handshake decides about those.
  if (/^(0$|-)/.test(serialNumber)) return true;
  // An integer of DER is signed.
  const bytes = Buffer.from(serialNumber.replace(/^[89A-F]/, '00$&'), 'hex');
  return TIME_TAGS.some((tag) => lists.includes(Buffer.of(INTEGER, bytes.length, ...bytes, tag)));
}
