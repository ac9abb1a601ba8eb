/** The form that asks for a name and password when the server requires them. */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import { HoldfastError } from '../../../holdfast/src/model/errors.ts';
import { signIn } from '../session.ts';

export function SignIn(): JSX.Element {
  const rejected = useSignal('');
  const submit = async (event: Event): Promise<void> => {
    event.preventDefault();
    const given = new FormData(event.target as HTMLFormElement);
    try {
      await signIn(String(given.get('name')), String(given.get('password')));
    } catch (error) {
      rejected.value = HoldfastError.from(error).message;
    }
  };
  return (
    <form class="sign-in" onSubmit={(event) => void submit(event)}>
      <h1>This server requires a user</h1>
      <label>
        Name <input name="name" autocomplete="username" required autofocus />
      </label>
      <label>
        Password <input name="password" type="password" autocomplete="current-password" required />
      </label>
      <button type="submit">Sign in</button>
      {rejected.value !== '' && <p role="alert">{rejected.value}</p>}
      <p class="faint">The console shows what this user may read.</p>
    </form>
  );
}
