/** `holdfast user`: the users of a server. */
import { AuthService } from '../../wire/messages/methods.ts';
import type { Command } from '../command.ts';
import {
  ACCOUNT_USAGE,
  READ,
  readPassword,
  readUser,
  readUsers,
  runAccounts,
  type Verb,
  WRITE,
} from './accounts.ts';

const VERBS: Readonly<Record<string, Verb>> = {
  ls: { takes: [], run: (call) => readUsers(call) },
  show: { takes: ['USER'], run: async (call, [name = '']) => [await readUser(call, name)] },
  add: {
    takes: ['USER'],
    async run(call, [name = '']) {
      await call(AuthService.UserAdd, { name, password: await readPassword(name) }, WRITE);
    },
  },
  password: {
    takes: ['USER'],
    async run(call, [name = '']) {
      const password = await readPassword(name);
      await call(AuthService.UserChangePassword, { name, password }, WRITE);
    },
  },
  rm: {
    takes: ['USER'],
    run: (call, [name = '']) => call(AuthService.UserDelete, { name }, WRITE),
  },
  grant: {
    takes: ['USER', 'ROLE'],
    run: (call, [user = '', role = '']) => call(AuthService.UserGrantRole, { user, role }, WRITE),
  },
  revoke: {
    takes: ['USER', 'ROLE'],
    run: (call, [name = '', role = '']) => call(AuthService.UserRevokeRole, { name, role }, WRITE),
  },
  auth: {
    takes: [],
    run: async (call) => [{ auth: (await call(AuthService.AuthStatus, {}, READ)).enabled }],
  },
  'auth-enable': {
    takes: [],
    run: (call) => call(AuthService.AuthEnable, {}, WRITE),
  },
  'auth-disable': {
    takes: [],
    run: (call) => call(AuthService.AuthDisable, {}, WRITE),
  },
};

export const command: Command = {
  about: 'manage the users of a server',
  usage: `holdfast user: manage the users of a server

  holdfast user ls                          all users with their roles
  holdfast user add ann < password-file     without a file, asks for the password
  holdfast user grant ann orders            gives her the role "orders"
  holdfast user revoke ann orders
  holdfast user password ann < password-file
  holdfast user show ann
  holdfast user rm ann

  holdfast user auth                        whether users must log in
  holdfast user auth-enable                 needs a user root with the role root
  holdfast user auth-disable

${ACCOUNT_USAGE}`,
  run: (args) => runAccounts('user', VERBS, args),
};
