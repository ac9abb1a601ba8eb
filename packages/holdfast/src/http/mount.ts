/** Where a handler is mounted, and which requests may use it. The application must state both. */
import { createHash, timingSafeEqual } from 'node:crypto';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import type { OptionNames } from '../model/options.ts';

/** One of `secret` and `authorize` is required. With both, a request must pass both. @beta */
export interface MountOptions {
  /** The whole path at which the application mounts the handler, such as `/admin/locks`. Other paths get 404. */
  readonly path: string;
  /** Programs send it as `Authorization: Bearer …`. Browsers ask for it as the password, with any user name. */
  readonly secret?: string | undefined;
  /** Admits a request by returning `true`. Behind a login that covers all of `path`, pass `() => true`. */
  readonly authorize?: ((request: Request) => boolean | Promise<boolean>) | undefined;
}

export const MOUNT_OPTIONS: OptionNames<MountOptions> = {
  path: 'string',
  secret: 'string',
  authorize: 'function',
};

/** Errors: `invalid-argument`. */
export function checkMount(handler: string, options: MountOptions | undefined): void {
  // `{ secret: process.env.MISSING }` must not let every caller in.
  if (options && 'secret' in Object(options) && !/^[!-~]{16,}$/.test(options.secret ?? ''))
    throw invalidArgument(
      'the secret needs 16 or more ASCII characters without spaces: make one with openssl rand -hex 16',
    );
  if (!options?.secret && !options?.authorize)
    throw invalidArgument(
      `${handler} does not know who may use it: pass secret or authorize. Behind a login that covers its whole path, pass authorize: () => true`,
    );
  if (!isPlainPath(options.path))
    throw invalidArgument(
      `${handler}: pass the whole path at which it is mounted, such as "/admin/locks", as the option path`,
    );
}

/** Whether the text is a path that a URL keeps as it is. A URL resolves `..`, and turns `\` into `/`. */
export function isPlainPath(path: string): boolean {
  return /^\//.test(path) && new URL(`http://host${path}`).pathname === path;
}

/** Errors: `unauthenticated`, `permission-denied`, and those of `authorize`. */
export async function checkAccess(
  request: Request,
  { secret, authorize }: MountOptions,
): Promise<void> {
  if (secret !== undefined && !timingSafeEqual(digest(readSecret(request)), digest(secret)))
    throw new HoldfastError(
      'unauthenticated',
      'send the secret as Authorization: Bearer …, or as the password',
    );
  if (authorize && (await authorize(request)) !== true)
    throw new HoldfastError('permission-denied', 'the application has not authorized this request');
}

function readSecret({ headers }: Request): string {
  const [, bearer, basic = ''] =
    /^(?:bearer +(.*)|basic +(.*))/i.exec(headers.get('authorization') ?? '') ?? [];
  const login = Buffer.from(basic, 'base64').toString();
  return bearer ?? login.slice(login.indexOf(':') + 1);
}

/** Digests have equal lengths, so the time of a comparison reveals nothing of the secret. */
function digest(text: string): Buffer {
  return createHash('sha256').update(text).digest();
}
