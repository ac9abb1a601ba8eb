/** The console's entry point. Renders the header and the selected page, and starts polling. */
import { computed, effect } from '@preact/signals';
import { type JSX, render } from 'preact';
import { about, actionCount } from './api.ts';
import { startClock, visible } from './clock.ts';
import { Header } from './header.tsx';
import { route } from './navigation.ts';
import { currentPage } from './pages.ts';
import { describeGaps } from './parts.tsx';
import { formatRoute, type Page } from './route.ts';
import { failure, pollSurvey, survey } from './survey.ts';
import { Distributions } from './views/distributions.tsx';
import { Effects } from './views/effects.tsx';
import { Jobs } from './views/jobs/index.tsx';
import { Locks } from './views/locks.tsx';
import { Overview } from './views/overview.tsx';
import { QueuePage } from './views/queue.tsx';
import { Rejections } from './views/rejections.tsx';
import { Schedules } from './views/schedules.tsx';
import { trackWidth } from './width.ts';

const VIEWS: Readonly<Record<Page, () => JSX.Element>> = {
  overview: Overview,
  locks: Locks,
  queue: QueuePage,
  distributions: Distributions,
  schedules: Schedules,
  jobs: Jobs,
  effects: Effects,
  rejections: Rejections,
};

function Frame(): JSX.Element {
  const View = VIEWS[currentPage.value];
  // This key leaves out the route's query, so that switching tabs doesn't remount the whole page.
  const place = formatRoute({ ...route.value, query: undefined });
  return (
    <div class="console" ref={trackWidth}>
      <Header />
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users need to scroll a page that has no links */}
      <main key={place} tabIndex={0}>
        <Notices />
        {about.value && <View />}
      </main>
    </div>
  );
}

/** Warns the user when some or all of the current state couldn't be read. */
function Notices(): JSX.Element | null {
  const [error, gaps = []] = [failure.value, survey.value?.gaps];
  if (error) return <p role="alert">Couldn't read the current state: {error.message}</p>;
  return gaps.length > 0 ? (
    <p class="notice">This view is incomplete: {describeGaps(gaps)}</p>
  ) : null;
}

const needsQueues = computed(() => ['locks', 'queue', 'distributions'].includes(route.value.page));

/** `/` moves the focus to the search field, and Escape leaves a field without applying it. */
function onKey(event: KeyboardEvent): void {
  const typing = event.target instanceof HTMLInputElement ? event.target : undefined;
  if (event.key === 'Escape' && typing?.type === 'text') {
    // A field applies its text when it loses focus, so restore the old text first.
    typing.value = typing.defaultValue;
    typing.blur();
  }
  if (event.key !== '/' || typing || event.target instanceof HTMLTextAreaElement) return;
  event.preventDefault();
  document.querySelector<HTMLInputElement>('input[type=search]')?.focus();
}

/**
 * Ignores the second click of a double click on a button. By then, a different button may be under
 * the pointer, such as Unpause instead of Pause.
 */
function ignoreSecondClick(event: MouseEvent): void {
  if (event.detail < 2 || !(event.target as Element).closest('main button')) return;
  event.preventDefault();
  event.stopPropagation();
}

/** Polling restarts after an action, and stops in a hidden tab. */
effect(() => {
  actionCount.value;
  if (!visible.value) return;
  const controller = new AbortController();
  void pollSurvey(needsQueues.value, controller.signal);
  return () => controller.abort();
});

startClock();
addEventListener('keydown', onKey);
addEventListener('click', ignoreSecondClick, { capture: true });
render(<Frame />, document.body);
