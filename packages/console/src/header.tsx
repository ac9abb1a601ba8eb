/**
 * The bar at the top of every page. On a narrow screen, everything but the connection status
 * collapses into a menu.
 */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import { about, namespace } from './api.ts';
import { linkTo } from './navigation.ts';
import { currentItem, listMenuItems, PAGE_INFO } from './pages.ts';
import { failure, isLive, survey } from './survey.ts';

export function Header(): JSX.Element {
  const isOpen = useSignal(false);
  const close = (): void => {
    isOpen.value = false;
  };
  return (
    <header class={isOpen.value ? 'open' : undefined}>
      <a class="brand" href={linkTo('overview')} onClick={close}>
        <img src="?asset=icon.svg" alt="" /> Holdfast
      </a>
      <button
        type="button"
        class="menu-button"
        aria-expanded={isOpen.value}
        aria-controls="menu"
        onClick={() => {
          isOpen.value = !isOpen.value;
        }}
      >
        Menu
      </button>
      <div id="menu">
        <nav aria-label="Main">
          {listMenuItems().map((page) => (
            <a
              key={page}
              href={linkTo(page)}
              aria-current={page === currentItem.value ? 'page' : undefined}
              onClick={close}
            >
              {PAGE_INFO[page].title}
            </a>
          ))}
          {about.value?.hasSimulator && <a href="simulator/">Simulator</a>}
        </nav>
        <StoreName />
      </div>
      <ConnectionStatus />
    </header>
  );
}

function StoreName(): JSX.Element {
  const store = about.value?.label ?? survey.value?.database?.store ?? survey.value?.backend;
  const text = [store, namespace.value].filter(Boolean).join(' · ');
  return (
    <span class="store faint" title={text}>
      {text}
    </span>
  );
}

/** Says whether the page shows the current state. */
function ConnectionStatus(): JSX.Element {
  if (failure.value) return <output class="connection failed">Not live</output>;
  if (isLive.value) return <output class="connection live">Live</output>;
  return <output class="connection">Loading</output>;
}
