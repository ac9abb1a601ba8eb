/** Where a handler is mounted and who can use it. The application must specify both. */
import { createHash, timingSafeEqual } from 'node:crypto';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import type { OptionNames } from '../model/options.ts';

/** You must set `secret` or `authorize`. If you set both, a request must pass both checks. @beta */
export interface MountOptions {
  /** The full path where you mount the handler, such as `/admin/locks`. Other paths get a 404. */
  readonly path: string;
  /**
   * A shared secret. Programs send it as `Authorization: Bearer …`. In a browser, enter it as the
   * password with any username.
   */
  readonly secret?: string | undefined;
  /**
   * Return `true` to allow a request. If your own authentication already covers everything under
   * `path`, pass `() => true`.
   */
  readonly authorize?: ((request: Request) => boolean | Promise<boolean>) | undefined;
}

export const MOUNT_OPTIONS: OptionNames<MountOptions> = {
  path: 'string',
  secret: 'string',
  authorize: 'function',
};

/** Throws `invalid-argument` if the path or access control is missing or invalid. */
export function checkMount(handler: string, options: MountOptions | undefined): void {
  // `{ secret: process.env.MISSING }` must not let every caller in.
  if (options && 'secret' in Object(options) && !/^[!-~]{16,}$/.test(options.secret ?? ''))
    throw invalidArgument(
      'The secret must have at least 16 ASCII characters and no spaces. Generate one with `openssl rand -hex 16`.',
    );
  if (!options?.secret && !options?.authorize)
    throw invalidArgument(
      `${handler} requires access control. Pass \`secret\` or \`authorize\`. If your own authentication already covers its whole path, pass \`authorize: () => true\`.`,
    );
  if (!isPlainPath(options.path))
    throw invalidArgument(
      `${handler} needs the \`path\` option. Pass the full path where it's mounted, such as "/admin/locks".`,
    );
}

/** Whether a path is unchanged by URL parsing, which resolves `..` and turns `\` into `/`. */
export function isPlainPath(path: string): boolean {
  return /^\//.test(path) && new URL(`http://host${path}`).pathname === path;
}

/**
 * Throws `unauthenticated` if the secret is wrong, and `permission-denied` unless `authorize`
 * returns `true`. Errors from `authorize` propagate.
 */
export async function checkAccess(
  request: Request,
  { secret, authorize }: MountOptions,
): Promise<void> {
  if (secret !== undefined && !timingSafeEqual(digest(readSecret(request)), digest(secret)))
    throw new HoldfastError(
      'unauthenticated',
      'The secret is missing or wrong. Send it as `Authorization: Bearer …`, or enter it as the password.',
    );
  if (authorize && (await authorize(request)) !== true)
    throw new HoldfastError('permission-denied', "The application didn't authorize this request.");
}

function readSecret({ headers }: Request): string {
  const [, bearer, basic = ''] =
    /^(?:bearer +(.*)|basic +(.*))/i.exec(headers.get('authorization') ?? '') ?? [];
  const login = Buffer.from(basic, 'base64').toString();
  return bearer ?? login.slice(login.indexOf(':') + 1);
}

/** Digests all have the same length, so comparing them doesn't leak the secret through timing. */
function digest(text: string): Buffer {
  return createHash('sha256').update(text).digest();
}
