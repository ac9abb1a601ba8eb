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
      <h1>Sign in to this server</h1>
      <label>
        Name <input name="name" autocomplete="username" required autofocus />
      </label>
      <label>
        Password <input name="password" type="password" autocomplete="current-password" required />
      </label>
      <button type="submit" class="main-action">
        Sign in
      </button>
      {rejected.value !== '' && <p role="alert">{rejected.value}</p>}
      <p class="faint">You'll only see what this user has permission to read.</p>
    </form>
  );
}
