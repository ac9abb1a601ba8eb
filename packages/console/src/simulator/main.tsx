/** The entry point of the simulator's page. Any static file server can host it. */
import { signal } from '@preact/signals';
import { type JSX, render } from 'preact';
import { Compare } from './compare.tsx';
import { Run } from './run.tsx';
import { Story } from './story.tsx';

const PAGES = [
  ['#/run', 'Simulator', Run],
  ['#/story', 'Step by step', Story],
  ['#/compare', 'Compare', Compare],
] as const;

const address = signal(location.hash);
addEventListener('hashchange', () => {
  address.value = location.hash;
});

function Frame(): JSX.Element {
  const [wanted, query] = address.value.split('?');
  const [current, , View] = PAGES.find(([path]) => path === wanted) ?? PAGES[0];
  return (
    <>
      <header>
        <a class="brand" href="#/run">
          <img src="icon.svg" alt="" /> Holdfast
        </a>
        <nav>
          {PAGES.map(([path, title]) => (
            <a key={path} href={path} aria-current={path === current ? 'page' : undefined}>
              {title}
            </a>
          ))}
        </nav>
        {/* The docs site, the console, and the demo all serve this page one folder below their own. */}
        <a class="back" href="../">
          ← Back to Holdfast
        </a>
      </header>
      <main key={current}>
        <View query={new URLSearchParams(query)} />
      </main>
    </>
  );
}

render(<Frame />, document.body);
