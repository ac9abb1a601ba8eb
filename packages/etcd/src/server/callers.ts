/**
 * Identifies a caller by its login token or its connection's client certificate. This runs on every
 * call, so an expired token or a deleted user loses access immediately.
 */

import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import type { Method } from '../wire/messages/descriptor.ts';
import { AuthService, HealthService } from '../wire/messages/methods.ts';
import { rpcError } from '../wire/messages/status.ts';
import { queueKeyOf } from '../wire/net/limits/client-group.ts';
import type { Authorizer, Identity } from './access/authorizer.ts';
import type { AuthTokens } from './access/tokens.ts';
import type { Admission } from './limits/admission.ts';

const ANONYMOUS: Identity = { user: undefined };

/**
 * Calls of these methods are anonymous. Their tokens need not be valid, because old versions of etcd's Go client
 * send an expired one when they log in again.
 */
const ANONYMOUS_METHODS: ReadonlySet<Method> = new Set([
  AuthService.Authenticate,
  HealthService.Check,
  HealthService.Watch,
]);

/** The credentials of a call. They are read only while access control is on. */
export interface Credentials {
  readonly method: Method;
  /** Taken from the `token` metadata, falling back to the `authorization` header. */
  readonly token: string | undefined;
  readonly tls: TLSSocket | undefined;
  readonly socket?: Socket;
}

export interface Callers {
  /**
   * Returns a promise if the token is new to this server. Await it before `identify`, and before the request is
   * decoded. It rejects for an invalid token.
   */
  verify(
    credentials: Required<Credentials>,
    call: { readonly signal: AbortSignal },
  ): Promise<void> | undefined;
  identify(credentials: Credentials): Identity;
  /** Refuses anonymous callers while access control is on. */
  requireUser(identity: Identity): void;
}

export interface CallerOptions {
  readonly tokens: AuthTokens;
  readonly admission: Pick<Admission, 'verification'>;
  readonly authorizer: Pick<
    Authorizer,
    'isAccessControlOff' | 'identify' | 'requireUser' | 'isLoggedIn'
  >;
  /** Use the common name of a verified client certificate as user name. */
  readonly certificates: boolean;
  /** Called for each call of a logged-in user, with its connection. */
  readonly onUser?: (socket: Socket, user: string) => void;
}

export function callers(options: CallerOptions): Callers {
  const { tokens, authorizer, certificates, onUser } = options;
  const certificateUsers = new WeakMap<TLSSocket, Identity>();
  const authenticate = ({ token, tls }: Credentials): Identity => {
    if (token !== undefined && token !== '') return identityOfToken(tokens, authorizer, token);
    if (!certificates || !tls) return ANONYMOUS;
    const identity = certificateUsers.get(tls) ?? certificateUser(tls);
    certificateUsers.set(tls, identity);
    return identity;
  };
  return {
    verify(credentials, call) {
      if (authorizer.isAccessControlOff || ANONYMOUS_METHODS.has(credentials.method))
        return undefined;
      const token = withoutScheme(credentials.token ?? '');
      if (token === '' || tokens.cached(token)) return undefined;
      const check = async (): Promise<void> => {
        if (!(await tokens.check(token))) throw rpcError('invalidAuthToken');
      };
      return options.admission.verification(
        { queueKey: queueKeyOf(credentials.socket), signal: call.signal },
        check,
      );
    },
    identify(credentials) {
      if (authorizer.isAccessControlOff || ANONYMOUS_METHODS.has(credentials.method))
        return ANONYMOUS;
      const identity = authenticate(credentials);
      const { user } = identity;
      // A verified certificate may name a user that does not exist.
      const isLoggedIn = user !== undefined && authorizer.isLoggedIn(identity);
      if (isLoggedIn && credentials.socket) onUser?.(credentials.socket, user);
      return identity;
    },
    requireUser: (identity) => void authorizer.requireUser(identity),
  };
}

function withoutScheme(sent: string): string {
  return /^bearer /i.test(sent) ? sent.slice('bearer '.length) : sent;
}

function identityOfToken(
  tokens: AuthTokens,
  authorizer: CallerOptions['authorizer'],
  sent: string,
): Identity {
  const found = tokens.cached(withoutScheme(sent));
  if (!found) throw rpcError('invalidAuthToken');
  return authorizer.identify(found);
}

function certificateUser(tls: TLSSocket): Identity {
  const user = certificateName(tls);
  return user === '' ? ANONYMOUS : { user };
}

const CERTIFICATE_NAMES = new WeakMap<TLSSocket, string>();

/**
 * Returns the common name of a verified client certificate, or an empty string. Node.js forgets the certificate when
 * the connection closes, so the first call must come before that.
 */
export function certificateName(tls: TLSSocket | undefined): string {
  if (!tls?.authorized) return '';
  const name = CERTIFICATE_NAMES.get(tls) ?? tls.getPeerCertificate()?.subject?.CN;
  const known = typeof name === 'string' ? name : '';
  CERTIFICATE_NAMES.set(tls, known);
  return known;
}
