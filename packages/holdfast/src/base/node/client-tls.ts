/** Builds client TLS settings from URL parameters: `?ca=ca.pem&cert=client.pem&key=client.key`. */
import { readFileSync } from 'node:fs';
import { type ConnectionOptions, createSecureContext } from 'node:tls';

const PARAMETERS = ['ca', 'cert', 'key'];
const UNKNOWN_CA = /^(SELF_SIGNED|DEPTH_ZERO|UNABLE_TO)/;

/**
 * Adds the files named in the URL parameters to `given`, and throws if they're unusable. The files
 * are reread for each new connection, so you can rotate a certificate without restarting.
 */
export function clientTls(
  files: URLSearchParams,
  given: ConnectionOptions = {},
): ConnectionOptions {
  if (files.size === 0) return given;
  if ([...files.keys()].some((name) => !PARAMETERS.includes(name))) {
    throw new Error(
      'only the ca, cert, and key parameters are supported (if your password contains "?", encode it as %3F)',
    );
  }
  if (files.has('cert') !== files.has('key'))
    throw new Error('both cert and key are required for a client certificate');
  const read = (): ConnectionOptions => ({
    ...given,
    ...Object.fromEntries([...files].map(([name, path]) => [name, readPem(path)])),
  });
  const options = read();
  let context = createSecureContext(options);
  return {
    ...options,
    get secureContext() {
      try {
        context = createSecureContext(read());
      } catch {
        // The files are probably being replaced, so keep using the previous ones.
      }
      return context;
    },
  };
}

/**
 * Reads a file and checks that it's PEM, because Node.js silently ignores a CA in other formats.
 */
function readPem(path: string): Buffer {
  const bytes = readFileSync(path);
  if (bytes.includes('-----BEGIN')) return bytes;
  throw new Error(`${path} is not in PEM format`);
}

/**
 * Suggested fix for a server that disconnects right after the handshake, with or without an alert.
 */
export const CLIENT_CERTIFICATE_ADVICE =
  'if the server requires a client certificate, add one that it trusts to the URL: ?cert=FILE&key=FILE';

/** Suggests a fix for a TLS error, since OpenSSL doesn't. Returns `undefined` for other errors. */
export function tlsAdvice({ code = '', message }: NodeJS.ErrnoException): string | undefined {
  if (UNKNOWN_CA.test(code))
    return "add the CA that signed the server's certificate to the URL: ?ca=FILE";
  if (/alert.*(certificate|unknown ca|handshake failure)/.test(message))
    return CLIENT_CERTIFICATE_ADVICE;
  if (!/^(EPROTO|ERR_SSL|ERR_TLS|CERT_)/.test(code)) return undefined;
  return 'check that the server uses TLS and that its certificate is valid';
}
