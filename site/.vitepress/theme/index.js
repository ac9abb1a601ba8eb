/** Extends the default theme with our colors, the stale-write demo, and a link that opens the simulator. */
import { useData } from 'vitepress';
import DefaultTheme from 'vitepress/theme';
import { h } from 'vue';
import LateWrite from './late-write.vue';
import './style.css';

const SimulatorLink = {
  setup() {
    const { page } = useData();
    return () =>
      page.value.relativePath === 'simulator.md' &&
      h(
        'a',
        { class: 'open-simulator', href: '/simulator/', target: '_self' },
        'Open the simulator in this browser →',
      );
  },
};

export default {
  extends: DefaultTheme,
  Layout: () => h(DefaultTheme.Layout, null, { 'doc-before': () => h(SimulatorLink) }),
  enhanceApp: ({ app }) => void app.component('LateWrite', LateWrite),
};
