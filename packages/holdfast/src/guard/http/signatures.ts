/**
 * Signs and verifies requests made with certified grants (RFC 9421). `Holdfast-Token` carries the
 * certificate. The grant's key signs the method, the target URI, the headers including
 * `Content-Digest` (RFC 9530), and a sequence number as the `nonce`.
 */
import { createHash } from 'node:crypto';
import type { Request as Message, Verifier } from 'http-message-signatures';
import { type Clock, waitAtMost } from '../../base/clock.ts';
import type { Certificate, Certification, Witnesses } from '../../model/certification.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { ensureUnexpired, SignedUse } from '../grants/certified-grant.ts';
import type { WitnessOption } from '../grants/guard-options.ts';
import { type AnyRequest, headersOf, readContent, readPath } from './request.ts';
import { serviceAddress } from './target.ts';
import { TOKEN_HEADER } from './tokens.ts';

/** @beta */
export interface SignatureOptions extends WitnessOption {
  /**
   * The origin that holders use to call this service, such as `https://shop.example`. Required with
   * `witnesses`.
   */
  readonly origin?: string | undefined;
  /**
   * The maximum request body size. With `witnesses`, the guard reads each body into memory to
   * verify it.
   * @default 1 MiB
   */
  readonly bodyBytesMax?: number | undefined;
  /**
   * Extra headers that proxies may add after a request is signed. Your callback must not rely on
   * them. Only used with `witnesses`.
   */
  readonly unsignedHeaders?: readonly string[] | undefined;
}

export const SIGNATURE_OPTIONS = {
  witnesses: true,
  origin: 'string',
  bodyBytesMax: 'number',
  unsignedHeaders: true,
} as const;

const DIGEST_HEADER = 'content-digest';
const DERIVED = ['@method', '@target-uri'];
/** Headers that any hop can change. */
const NEVER_SIGNED =
  /^(:.*|host|connection|keep-alive|content-length|transfer-encoding|signature(-input)?)$/;
/** Headers that `fetch`, tracers, and common proxies add after signing. */
const ADDED_LATER =
  /^(accept(-encoding|-language)?|cache-control|pragma|sec-fetch-mode|user-agent|trace(parent|state)|via|forwarded|x-forwarded-(for|host|port|proto)|x-real-ip|x-request-id)$/;

const lastNumbers = new WeakMap<Certification, number>();
let library: Promise<typeof import('http-message-signatures').httpbis> | undefined;

function loadLibrary() {
  // This is a CommonJS package. Bundlers may put its exports under `default`, and tsx unwraps `default`.
  library ??= import('http-message-signatures').then(
    (module) => module.httpbis ?? module.default.httpbis,
  );
  return library;
}

/** Returns a signed copy of the request, consuming the original. Can throw `lock-lost`. */
export async function signRequest(
  request: Request,
  certification: Certification,
): Promise<Request> {
  const { signMessage } = await loadLibrary();
  const body = request.body && new Uint8Array(await request.arrayBuffer());
  const { origin, pathname, search } = new URL(request.url);
  const headers = {
    ...Object.fromEntries(request.headers),
    [TOKEN_HEADER]: certification.certificate,
    [DIGEST_HEADER]: digest(body ?? ''),
  };
  const number = (lastNumbers.get(certification) ?? 0) + 1;
  lastNumbers.set(certification, number);
  const signed = await signMessage(
    {
      key: { sign: async (base) => Buffer.from(certification.sign(base)) },
      fields: [...DERIVED, ...Object.keys(headers).filter((name) => !NEVER_SIGNED.test(name))],
      params: ['nonce'],
      paramValues: { nonce: `${number}` },
    },
    { method: request.method, url: origin + pathname + search, headers },
  );
  return new Request(request, { headers: signed.headers, body });
}

export class RequestVerifier {
  readonly #witnesses: Witnesses;
  readonly #clock: Clock;
  readonly #origin: string;
  readonly #bytesMax: number;
  readonly #unsigned: readonly string[];

  /** Throws `invalid-argument` if the options are invalid. */
  constructor(
    witnesses: Witnesses,
    { origin, bodyBytesMax = 2 ** 20, unsignedHeaders = [] }: SignatureOptions,
    clock: Clock,
  ) {
    // If we relied on `Host` instead, a request for another service could be replayed here.
    if (!origin)
      throw invalidArgument(
        "With witnesses, you need to set the URL that holders use to call this service, such as `origin: 'https://shop.example'`.",
      );
    if (!Array.isArray(unsignedHeaders))
      throw invalidArgument('`unsignedHeaders` must be an array of header names.');
    this.#witnesses = witnesses;
    this.#clock = clock;
    this.#origin = serviceAddress(origin).origin;
    this.#bytesMax = bodyBytesMax;
    this.#unsigned = unsignedHeaders.map((name) => `${name}`.toLowerCase());
  }

  /**
   * Verifies the certificate, signature, and body. The mark store must still check the sequence
   * number for replays. Can throw `invalid-proof`, `permission-denied`, `lock-lost`, or any error
   * from `readContent`.
   */
  async verify(request: AnyRequest): Promise<{ readonly use: SignedUse; readonly body: Buffer }> {
    const clock = this.#clock;
    const headers = headersOf(request) as Message['headers'];
    // Commas separate signatures. Allow only one, because each would cost a verification.
    if (!/^[^,]+$/.test(`${headers['signature-input'] ?? ''}`)) {
      throw invalid(
        'This request needs exactly one signature from a certified grant. Send it with `guardedService(url, { locks, witnesses })`.',
      );
    }
    const certificate = `${headers[TOKEN_HEADER]}`;
    const claims = this.#witnesses.parse(certificate);
    ensureUnexpired(claims, clock);
    const url = this.#origin + readPath(request);
    const number = await this.#checkSignature(
      { method: request.method ?? '', url, headers },
      claims,
    );
    // This comes after the other checks, because it can be slow and anyone can replay a certificate.
    await this.#witnesses.verify(certificate);
    const body = await waitAtMost(
      clock,
      claims.expiresAtMs - clock.wall(),
      readContent(request, this.#bytesMax),
    );
    if (!body) throw new HoldfastError('lock-lost', 'The certificate expired during the upload.');
    if (digest(body) !== headers[DIGEST_HEADER])
      throw invalid("The request body doesn't match its signature.");
    return { use: new SignedUse(claims, number), body };
  }

  /** Returns the request's signed sequence number. */
  async #checkSignature(message: Message, certificate: Certificate): Promise<number> {
    const { verifyMessage } = await loadLibrary();
    const names = Object.keys(message.headers).filter(
      (name) =>
        !NEVER_SIGNED.test(name) && !ADDED_LATER.test(name) && !this.#unsigned.includes(name),
    );
    const requiredFields = [...new Set([...DERIVED, TOKEN_HEADER, DIGEST_HEADER, ...names])];
    let nonce = '';
    const verify: Verifier = async (base, signature, parameters) => {
      nonce = `${parameters?.nonce}`;
      return /^[1-9]\d{0,14}$/.test(nonce) && certificate.isSigned(base, signature);
    };
    const keyLookup = async () => ({ algs: ['ed25519'], verify });
    if (await verifyMessage({ keyLookup, requiredFields }, message).catch(() => false))
      return Number(nonce);
    throw invalid(
      `The signature isn't valid for ${message.method} ${message.url} with the headers ${names.join(', ')}. If the guard is behind a proxy, check its \`origin\` and \`unsignedHeaders\` options.`,
    );
  }
}

function digest(body: Uint8Array | string): string {
  return `sha-256=:${createHash('sha256').update(body).digest('base64')}:`;
}

function invalid(text: string): HoldfastError {
  return new HoldfastError('invalid-proof', text);
}
