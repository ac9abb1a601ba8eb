/** The TLS settings of a client, from the parameters of a URL: `?ca=ca.pem&cert=client.pem&key=client.key`. */
import { readFileSync } from 'node:fs';
import { type ConnectionOptions, createSecureContext } from 'node:tls';

const PARAMETERS = ['ca', 'cert', 'key'];
const UNKNOWN_CA = /^(SELF_SIGNED|DEPTH_ZERO|UNABLE_TO)/;

/**
 * Adds the files of the parameters to `given`. Each new connection reads them again, so that a renewed certificate needs no
 * restart. Throws if they cannot be used now.
 */
export function clientTls(
  files: URLSearchParams,
  given: ConnectionOptions = {},
): ConnectionOptions {
  if (files.size === 0) return given;
  if ([...files.keys()].some((name) => !PARAMETERS.includes(name))) {
    throw new Error('the parameters are ca, cert and key; write %3F for a "?" in a password');
  }
  if (files.has('cert') !== files.has('key')) throw new Error('give both cert and key');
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
        // The files are being replaced, so the former ones stay in use.
      }
      return context;
    },
  };
}

/** Node.js would ignore a CA in another format. */
function readPem(path: string): Buffer {
  const bytes = readFileSync(path);
  if (bytes.includes('-----BEGIN')) return bytes;
  throw new Error(`${path} is not in PEM format`);
}

/** What to do if a server ends a connection just after the handshake, with or without an alert. */
export const CLIENT_CERTIFICATE_ADVICE =
  'if the server requires a client certificate, add one that it trusts to the URL: ?cert=FILE&key=FILE';

/** What to do about an error of TLS, because the messages of OpenSSL do not say it. Other errors have no advice. */
export function tlsAdvice({ code = '', message }: NodeJS.ErrnoException): string | undefined {
  if (UNKNOWN_CA.test(code)) return "add the CA of the server's certificate to the URL: ?ca=FILE";
  if (/alert.*(certificate|unknown ca|handshake failure)/.test(message))
    return CLIENT_CERTIFICATE_ADVICE;
  if (!/^(EPROTO|ERR_SSL|ERR_TLS|CERT_)/.test(code)) return undefined;
  return 'check that the server uses TLS, and check its certificate';
}
