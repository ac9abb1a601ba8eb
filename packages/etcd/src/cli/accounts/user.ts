/** `holdfast server user`: the users of a server. */
import { AuthService } from '../../wire/messages/methods.ts';
import {
  accountCommand,
  READ,
  readPassword,
  readUser,
  readUsers,
  type Verb,
  WRITE,
} from './accounts.ts';

const VERBS: Readonly<Record<string, Verb>> = {
  ls: { about: 'list all users with their roles', run: (call) => readUsers(call) },
  show: {
    about: 'show the roles of a user',
    takes: '<user>',
    run: async (call, [name = '']) => [await readUser(call, name)],
  },
  add: {
    about: 'add a user, with the password on standard input',
    takes: '<user>',
    async run(call, [name = '']) {
      await call(AuthService.UserAdd, { name, password: await readPassword(name) }, WRITE);
    },
  },
  password: {
    about: 'change the password of a user',
    takes: '<user>',
    async run(call, [name = '']) {
      const password = await readPassword(name);
      await call(AuthService.UserChangePassword, { name, password }, WRITE);
    },
  },
  rm: {
    about: 'remove a user',
    takes: '<user>',
    run: (call, [name = '']) => call(AuthService.UserDelete, { name }, WRITE),
  },
  grant: {
    about: 'give a user a role',
    takes: '<user> <role>',
    run: (call, [user = '', role = '']) => call(AuthService.UserGrantRole, { user, role }, WRITE),
  },
  revoke: {
    about: 'take a role from a user',
    takes: '<user> <role>',
    run: (call, [name = '', role = '']) => call(AuthService.UserRevokeRole, { name, role }, WRITE),
  },
  auth: {
    about: 'show whether users must log in',
    run: async (call) => [{ auth: (await call(AuthService.AuthStatus, {}, READ)).enabled }],
  },
  'auth-enable': {
    about: 'require logins; needs a user root with the role root',
    run: (call) => call(AuthService.AuthEnable, {}, WRITE),
  },
  'auth-disable': {
    about: 'no longer require logins',
    run: (call) => call(AuthService.AuthDisable, {}, WRITE),
  },
};

export const command = accountCommand('user', VERBS).description(`manage the users of a server

  holdfast server user ls                          all users with their roles
  holdfast server user add ann < password-file     without a file, asks for the password
  holdfast server user grant ann orders            gives her the role "orders"
  holdfast server user revoke ann orders
  holdfast server user password ann < password-file
  holdfast server user show ann
  holdfast server user rm ann

  holdfast server user auth                        whether users must log in
  holdfast server user auth-enable                 needs a user root with the role root
  holdfast server user auth-disable`);
