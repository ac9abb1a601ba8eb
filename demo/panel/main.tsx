/**
 * The panel next to the console. It starts the stories, shows their logs, and reports any process
 * that has died.
 */
import { signal } from '@preact/signals';
import { type JSX, render } from 'preact';
import { countSharedDigits, TOKEN_PATTERN } from '../../packages/console/src/token-digits.ts';
import { Tokens } from '../../packages/console/src/tokens.tsx';
import type { DemoState, ProcessState, Step, StoryId, StoryState } from '../protocol.ts';

const POLL_MS = 300;
const TIMEOUT_MS = 5_000;

const demo = signal<DemoState | undefined>(undefined);
const isReachable = signal(true);
const isCollapsed = signal(false);
/**
 * The story that was just started from this tab. The console opens its first link as soon as there
 * is one.
 */
let following: StoryId | undefined;

async function request(method: 'GET' | 'POST', path: string): Promise<void> {
  try {
    const response = await fetch(path, { method, signal: AbortSignal.timeout(TIMEOUT_MS) });
    demo.value = await response.json();
    isReachable.value = true;
  } catch {
    isReachable.value = false;
  }
}

async function poll(): Promise<void> {
  if (!document.hidden) await request('GET', 'demo/state');
  const story = demo.value?.stories.find(({ id }) => id === following);
  const link = story?.status !== 'idle' && story?.steps.find((step) => step.link)?.link;
  if (link) [location.hash, following] = [link.href, undefined];
  setTimeout(poll, POLL_MS);
}

async function press(id: StoryId, button: string): Promise<void> {
  await request('POST', `demo/press?${new URLSearchParams({ button })}`);
  following = id;
}

function Panel(): JSX.Element | null {
  if (!demo.value) return null;
  const { stories, database, workers } = demo.value;
  const processes = [database, ...workers];
  const isReady =
    isReachable.value &&
    processes.every(({ status }) => status === 'running') &&
    stories.every(({ status }) => status !== 'running');
  return (
    <aside class="demo" aria-label="Demo" data-collapsed={isCollapsed.value}>
      <div class="demo-title">
        <h2>Never stuck, never twice</h2>
        <button
          type="button"
          aria-expanded={!isCollapsed.value}
          onClick={() => {
            isCollapsed.value = !isCollapsed.value;
          }}
        >
          {isCollapsed.value ? 'Show demo' : 'Hide'}
        </button>
      </div>
      {isReachable.value && (
        <ul class="demo-processes" aria-label="Processes">
          {processes.map((process) => (
            <Process key={process.name} {...process} />
          ))}
        </ul>
      )}
      <Alert {...demo.value} />
      <div class="demo-body">
        <p>Pick a story to break something in these processes, and watch the console.</p>
        {stories.map((story, index) => (
          <Story key={story.id} story={story} number={index + 1} isReady={isReady} />
        ))}
        <p>
          For Raft, Paxos, Mars rovers, and more, open the <a href="simulator/">simulator</a>.
        </p>
        <p class="demo-note">
          The database is PGlite, an in-memory PostgreSQL that isn't durable, so the demo sets{' '}
          <code>allowUnsafe: true</code>. Don't do that in production. Locks are stored in a
          temporary directory. The workers' code is in <code>demo/worker.ts</code>.
        </p>
      </div>
    </aside>
  );
}

function Alert({ database, workers }: DemoState): JSX.Element | null {
  const dead = workers.filter(({ status }) => status === 'dead');
  if (!isReachable.value)
    return (
      <p role="alert">
        The demo isn't responding. If it has stopped, run <code>npm start</code> again.
      </p>
    );
  if (database.status === 'dead')
    return (
      <p role="alert">
        The database process died ({database.exit}), and its data was only in memory. Stop the demo
        and run <code>npm start</code> again.
      </p>
    );
  if (dead.length === 0) return null;
  return (
    <p role="alert">
      {dead.map(({ name, exit }) => `The ${name} process died (${exit}). `)}
      <button type="button" onClick={() => void request('POST', 'demo/restart')}>
        Restart {dead.length === 1 ? 'it' : 'them'}
      </button>
    </p>
  );
}

function Process({ name, pid, status }: ProcessState): JSX.Element {
  return (
    <li data-status={status}>
      <b>{name}</b> <span>{status === 'running' ? `PID ${pid}` : status}</span>
    </li>
  );
}

function Story(props: { story: StoryState; number: number; isReady: boolean }): JSX.Element {
  const { id, title, summary, buttons, status, steps } = props.story;
  const isEnabled = props.isReady && status === 'idle';
  const tokens = steps.flatMap(({ text }) => text.match(TOKEN_PATTERN) ?? []).map(Number);
  return (
    <section class="demo-story" aria-label={title} data-status={status}>
      <h3>
        {props.number}. {title}
      </h3>
      <p>{summary}</p>
      <div class="demo-buttons">
        {buttons.map((button) => (
          // We use `aria-disabled`, because a `disabled` button would lose the keyboard focus.
          <button
            type="button"
            key={button}
            aria-disabled={!isEnabled}
            onClick={() => isEnabled && void press(id, button)}
          >
            {button}
          </button>
        ))}
      </div>
      <ol aria-live="polite">
        {steps.map((step, index) => (
          <StepLine key={index} {...step} shared={countSharedDigits(tokens)} />
        ))}
      </ol>
    </section>
  );
}

function StepLine(props: Step & { readonly shared: number | undefined }): JSX.Element {
  const { text, tone, link, shared } = props;
  return (
    <li data-tone={tone} ref={reveal}>
      <Tokens text={text} shared={shared} /> {link && <a href={link.href}>{link.text}</a>}
    </li>
  );
}

function reveal(element: HTMLElement | null): void {
  element?.scrollIntoView({ block: 'nearest' });
}

render(<Panel />, document.body.appendChild(document.createElement('div')));
void poll();
