/** The entry point of the console: the header, the selected page, and the polling behind them. */
import { computed, effect } from '@preact/signals';
import { type JSX, render } from 'preact';
import { about, isServer } from './api.ts';
import { startClock, visible } from './clock.ts';
import { pollLeases } from './leases.ts';
import { connection, pollQueues, resetQueues } from './live-queues.ts';
import { linkTo, route, setPrefix } from './navigation.ts';
import { pollRefusals, resetRefusals } from './refusals.ts';
import type { Page } from './route.ts';
import { login, loginRequired, signOut } from './session.ts';
import { ChangesPage } from './views/changes.tsx';
import { Ghosts } from './views/ghosts.tsx';
import { Keys } from './views/keys.tsx';
import { Leases } from './views/leases.tsx';
import { Locks } from './views/locks.tsx';
import { Overview } from './views/overview.tsx';
import { QueuePage } from './views/queue.tsx';
import { Schedules } from './views/schedules.tsx';
import { Server } from './views/server.tsx';
import { SignIn } from './views/sign-in.tsx';

const TITLES: Partial<Record<Page, string>> = {
  overview: 'Overview',
  locks: 'Locks',
  schedules: 'Schedules',
  ghosts: 'Ghosts',
  leases: 'Leases',
  keys: 'Keys',
  changes: 'Changes',
  server: 'Server',
};

const VIEWS: Readonly<Record<Page, () => JSX.Element>> = {
  overview: Overview,
  locks: Locks,
  queue: QueuePage,
  schedules: Schedules,
  ghosts: Ghosts,
  leases: Leases,
  keys: Keys,
  changes: ChangesPage,
  server: Server,
};

const SERVER_PAGES: readonly string[] = ['leases', 'keys', 'changes', 'server'] satisfies Page[];

function isAvailable(page: string): boolean {
  return isServer.value || !SERVER_PAGES.includes(page);
}

function Frame(): JSX.Element {
  const { page, subject, below } = route.value;
  const { count, user } = login.value;
  const View = isAvailable(page) ? VIEWS[page] : Overview;
  const current = page === 'queue' ? 'locks' : page;
  return (
    <>
      <header>
        <a class="brand" href={linkTo('overview')}>
          <img src="icon.svg" alt="" /> Holdfast
        </a>
        <nav>
          {Object.entries(TITLES)
            .filter(([name]) => isAvailable(name))
            .map(([name, title]) => (
              <a
                key={name}
                href={linkTo(name as Page)}
                aria-current={name === current ? 'page' : undefined}
              >
                {title}
              </a>
            ))}
          <a href="lab/">Laboratory</a>
        </nav>
        <label class="below" title="Show only names with this prefix">
          prefix
          <input
            key={below}
            defaultValue={below}
            placeholder="every name"
            onChange={({ currentTarget }) => setPrefix(currentTarget.value)}
          />
        </label>
        <ConnectionStatus />
        {user !== '' && (
          <button type="button" onClick={signOut} aria-label={`sign out ${user}`}>
            {user} ✕
          </button>
        )}
      </header>
      <main key={`${page} ${subject} ${below} ${count}`}>
        <PermissionNotice />
        {loginRequired.value ? <SignIn /> : about.value && <View />}
      </main>
    </>
  );
}

/** Shown when the user may read a part of the keys only: the server refuses a range that exceeds it. */
function PermissionNotice(): JSX.Element | null {
  const state = connection.value;
  if (state.type !== 'failed' || state.error.code !== 'permission-denied') return null;
  return (
    <p role="alert">
      You may not read every key{route.value.below && ' with this prefix'}. Enter a prefix that you
      may read at the top.
    </p>
  );
}

/** What the queues depend on. They are not read again when only the page changes. */
const below = computed(() => route.value.below);
const selection = computed(() => ({ below: below.value, logins: login.value.count }));

/** Says whether the page shows the current state. */
function ConnectionStatus(): JSX.Element {
  const state = connection.value;
  const text = state.type === 'failed' ? state.error.message : state.type;
  return (
    <output class={`connection ${state.type}`} title={text}>
      {state.type === 'failed' ? `not live: ${text}` : text}
    </output>
  );
}

/** `/` moves the focus to the search field, and Escape leaves a field without applying it. */
function onKey(event: KeyboardEvent): void {
  const typing = event.target instanceof HTMLInputElement ? event.target : undefined;
  if (event.key === 'Escape' && typing?.type === 'text') {
    // Losing the focus applies the text of a field, so the old text comes back first.
    typing.value = typing.defaultValue;
    typing.blur();
  }
  if (event.key !== '/' || typing) return;
  event.preventDefault();
  document.querySelector<HTMLInputElement>('input[type=search]')?.focus();
}

effect(() => {
  selection.value;
  resetQueues();
  resetRefusals();
});

/** Polling starts again for another prefix or user, and stops in a hidden tab. */
effect(() => {
  const { below } = selection.value;
  if (!visible.value) return;
  const controller = new AbortController();
  void pollQueues(below, controller.signal);
  return () => controller.abort();
});

startClock(() => {
  if (loginRequired.value || !visible.value) return;
  void pollLeases();
  void pollRefusals(below.value);
});
addEventListener('keydown', onKey);
render(<Frame />, document.body);
