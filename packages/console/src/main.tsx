/** The entry point of the console: the header, the selected page, and the polling behind them. */
import { computed, effect } from '@preact/signals';
import { type JSX, render } from 'preact';
import { about, actionCount, isServer, namespace } from './api.ts';
import { startClock, visible } from './clock.ts';
import { pollLeases } from './leases.ts';
import { linkTo, route, setPrefix } from './navigation.ts';
import { formatRoute, type Page } from './route.ts';
import { login, loginRequired, signOut } from './session.ts';
import { failure, isLive, pollSurvey, resetSurvey, survey } from './survey.ts';
import { ChangesPage } from './views/changes.tsx';
import { Distributions } from './views/distributions.tsx';
import { Effects } from './views/effects.tsx';
import { Jobs } from './views/jobs.tsx';
import { Keys } from './views/keys.tsx';
import { Leases } from './views/leases.tsx';
import { Locks } from './views/locks.tsx';
import { Overview } from './views/overview.tsx';
import { QueuePage } from './views/queue.tsx';
import { Rejections } from './views/rejections.tsx';
import { Schedules } from './views/schedules.tsx';
import { Server } from './views/server.tsx';
import { SignIn } from './views/sign-in.tsx';

const TITLES: Partial<Record<Page, string>> = {
  overview: 'Overview',
  locks: 'Locks',
  distributions: 'Distributions',
  schedules: 'Schedules',
  jobs: 'Jobs',
  effects: 'Effects',
  rejections: 'Rejected writes',
  leases: 'Leases',
  keys: 'Keys',
  changes: 'Changes',
  server: 'Server',
};

const VIEWS: Readonly<Record<Page, () => JSX.Element>> = {
  overview: Overview,
  locks: Locks,
  queue: QueuePage,
  distributions: Distributions,
  schedules: Schedules,
  jobs: Jobs,
  effects: Effects,
  rejections: Rejections,
  leases: Leases,
  keys: Keys,
  changes: ChangesPage,
  server: Server,
};

const SERVER_PAGES: readonly string[] = ['leases', 'keys', 'changes', 'server'] satisfies Page[];
/** A server does not know the databases of its clients. */
const DATABASE_PAGES: readonly string[] = ['jobs', 'effects'] satisfies Page[];

const BACKEND_PAGES: readonly string[] = [
  'locks',
  'queue',
  'distributions',
  'rejections',
] satisfies Page[];
/** Without a backend, an empty list of locks would say nothing about the application. */
const lacksBackend = computed(() => survey.value !== undefined && !survey.value.backend);

function isAvailable(page: string): boolean {
  if (lacksBackend.value && BACKEND_PAGES.includes(page)) return false;
  return !(isServer.value ? DATABASE_PAGES : SERVER_PAGES).includes(page);
}

function Frame(): JSX.Element {
  const { page } = route.value;
  const { count, user } = login.value;
  const View = isAvailable(page) ? VIEWS[page] : Overview;
  const current = page === 'queue' ? 'locks' : page;
  return (
    <>
      <header>
        <a class="brand" href={linkTo('overview')}>
          <img src="?asset=icon.svg" alt="" /> Holdfast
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
          {about.value?.hasSimulator && <a href="simulator/">Simulator</a>}
        </nav>
        <span class="backend faint">
          {about.value?.label ?? survey.value?.database?.store ?? survey.value?.backend}
          {!isServer.value && namespace.value && `, ${namespace.value}`}
        </span>
        {isServer.value && (
          <label class="below">
            namespace
            <input
              key={below}
              defaultValue={below}
              placeholder="none"
              onChange={({ currentTarget }) => setPrefix(currentTarget.value)}
            />
          </label>
        )}
        <ConnectionStatus />
        {user !== '' && (
          <button type="button" onClick={signOut} aria-label={`sign out ${user}`}>
            {user} ✕
          </button>
        )}
      </header>
      <main key={`${formatRoute(route.value)} ${count}`}>
        <Notices />
        {loginRequired.value ? <SignIn /> : about.value && <View />}
      </main>
    </>
  );
}

/** Says what the pages cannot know. A server refuses a range that exceeds the rights of its user. */
function Notices(): JSX.Element | null {
  const [error, gaps = []] = [failure.value, survey.value?.gaps];
  if (loginRequired.value) return null;
  if (error?.code === 'permission-denied' && isServer.value)
    return (
      <p role="alert">
        You may not read every key here. Enter a namespace that you may read at the top.
      </p>
    );
  if (error) return <p role="alert">The state cannot be read: {error.message}</p>;
  return gaps.length > 0 ? <p class="notice">Incomplete: {gaps.join('; ')}.</p> : null;
}

/** What the survey depends on. It is not read again when only the page changes. */
const below = computed(() => route.value.below);
const selection = computed(() => ({ below: below.value, logins: login.value.count }));
const needsQueues = computed(() =>
  ['locks', 'queue', 'distributions', 'leases'].includes(route.value.page),
);

/** Says whether the page shows the current state. */
function ConnectionStatus(): JSX.Element {
  const state = failure.value ? 'failed' : isLive.value ? 'live' : 'reading';
  return <output class={`connection ${state}`}>{failure.value ? 'not live' : state}</output>;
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
  resetSurvey();
});

/** Polling starts again for another namespace or user and after an action, and stops in a hidden tab. */
effect(() => {
  selection.value;
  actionCount.value;
  if (!visible.value) return;
  const controller = new AbortController();
  void pollSurvey(needsQueues.value, controller.signal);
  return () => controller.abort();
});

startClock(() => {
  if (loginRequired.value || !visible.value) return;
  void pollLeases();
});
addEventListener('keydown', onKey);
render(<Frame />, document.body);
