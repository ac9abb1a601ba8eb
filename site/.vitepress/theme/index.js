/** The default theme, with our colours, the late write, and a way from the page about the laboratory into it. */
import { useData } from 'vitepress';
import DefaultTheme from 'vitepress/theme';
import { h } from 'vue';
import LateWrite from './late-write.vue';
import './style.css';

const LaboratoryLink = {
  setup() {
    const { page } = useData();
    return () =>
      page.value.relativePath === 'laboratory.md' &&
      h(
        'a',
        { class: 'open-lab', href: '/lab/', target: '_self' },
        'Open the laboratory in this browser →',
      );
  },
};

export default {
  extends: DefaultTheme,
  Layout: () => h(DefaultTheme.Layout, null, { 'doc-before': () => h(LaboratoryLink) }),
  enhanceApp: ({ app }) => void app.component('LateWrite', LateWrite),
};
