/** The signed-in user, and the gateway that sends requests with this user's token. */
import { signal } from '@preact/signals';
import { AuthService } from '../../etcd/src/wire/messages/methods.ts';
import { Gateway } from './gateway.ts';

/** Keys in the session storage, which ends with the tab. */
const TOKEN_KEY = 'holdfast-token';
const USER_KEY = 'holdfast-name';

/** `count` rises with every sign-in and sign-out, so that the pages load their data again. */
export const login = signal({ count: 0, user: sessionStorage.getItem(USER_KEY) ?? '' });
/** Whether a call was rejected because it had no valid token. */
export const loginRequired = signal(false);

export const gateway = new Gateway('..', {
  token: sessionStorage.getItem(TOKEN_KEY) ?? undefined,
  onRejected: (error) => {
    if (error.code === 'unauthenticated') loginRequired.value = true;
  },
});

export async function signIn(name: string, password: string): Promise<void> {
  const { token } = await gateway.call(AuthService.Authenticate, { name, password });
  sessionStorage.setItem(TOKEN_KEY, token);
  sessionStorage.setItem(USER_KEY, name);
  setLogin(token, name);
}

export function signOut(): void {
  sessionStorage.removeItem(TOKEN_KEY);
  sessionStorage.removeItem(USER_KEY);
  setLogin(undefined, '');
}

function setLogin(token: string | undefined, user: string): void {
  gateway.setToken(token);
  loginRequired.value = false;
  login.value = { count: login.value.count + 1, user };
}
