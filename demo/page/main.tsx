/** The demo's page. It shows who holds what, lists the stories, and reports any process that dies. */
import { signal } from '@preact/signals';
import { type JSX, render } from 'preact';
import type { DemoState, LockState, ProcessState, StoryState } from '../protocol.ts';
import { demo, isReachable, poll, restartDeadWorkers } from './state.ts';
import { Story } from './story.tsx';

/** The URL fragment names the selected story, so it survives a visit to the console. */
const fragment = signal(location.hash);
addEventListener('hashchange', () => {
  fragment.value = location.hash;
});

function Page(): JSX.Element {
  return (
    <main>
      <h1>
        <img src="simulator/icon.svg" alt="" /> Holdfast{' '}
        <small>Break real processes, and watch their locks and leaders hold.</small>
      </h1>
      <Alert />
      {demo.value && <Demo {...demo.value} />}
    </main>
  );
}

function Demo({ stories, locks, database, workers }: DemoState): JSX.Element {
  const processes = [database, ...workers];
  const selected = stories.find(({ id }) => fragment.value === `#${id}`) ?? stories[0]!;
  return (
    <div class="demo">
      <section class="now" aria-label="Locks and leaders">
        <ul class="locks">
          {locks.map((lock) => (
            <Lock key={lock.title} {...lock} />
          ))}
        </ul>
        <ul class="processes" aria-label="Processes">
          {processes.map((process) => (
            <Process key={process.name} {...process} />
          ))}
        </ul>
      </section>
      <StoryList stories={stories} selected={selected} />
      <Story key={selected.id} story={selected} />
      <Notes />
    </div>
  );
}

function Alert(): JSX.Element | null {
  const { database, workers = [] } = demo.value ?? {};
  const dead = workers.filter(({ status }) => status === 'dead');
  if (!isReachable.value)
    return (
      <p role="alert">
        The demo isn't responding. If it has stopped, run <code>npm start</code> again.
      </p>
    );
  if (database?.status === 'dead')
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
      <button type="button" onClick={() => void restartDeadWorkers()}>
        Restart {dead.length === 1 ? 'it' : 'them'}
      </button>
    </p>
  );
}

function Lock({ title, holder, waiters }: LockState): JSX.Element {
  return (
    <li data-held={holder !== undefined}>
      <span class="faint">{title}</span>
      <b>{holder?.name ?? 'Nobody'}</b>
      <span class="faint">{holder && `token ${holder.token}`}</span>
      <span class="faint">{waiters.length > 0 && `${waiters.join(', ')} waits`}</span>
    </li>
  );
}

function Process({ name, pid, status }: ProcessState): JSX.Element {
  return (
    <li data-status={status}>
      <b>{name}</b> <span class="faint">{status === 'running' ? `PID ${pid}` : status}</span>
    </li>
  );
}

function StoryList(props: { stories: readonly StoryState[]; selected: StoryState }): JSX.Element {
  return (
    <nav class="stories" aria-label="Stories">
      {props.stories.map(({ id, title }, index) => (
        <a key={id} href={`#${id}`} aria-current={id === props.selected.id ? 'page' : undefined}>
          {index + 1}. {title}
        </a>
      ))}
    </nav>
  );
}

function Notes(): JSX.Element {
  return (
    <aside class="notes">
      <p>
        <b>What if the database itself dies?</b> A synchronous standby keeps your data and your
        locks. You can also keep locks in an etcd cluster, where a majority has to agree. The{' '}
        <a href="simulator/">simulator</a> shows how majority voting works.
      </p>
      <p class="faint">
        The workers are real processes, and their code is in <code>demo/worker</code>. The database
        is PGlite, an in-memory PostgreSQL that isn't durable, so the demo sets{' '}
        <code>allowUnsafe: true</code>. Don't do that in production.
      </p>
    </aside>
  );
}

render(<Page />, document.body);
void poll();
