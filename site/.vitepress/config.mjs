/** VitePress configuration. `scripts/site/build.ts` collects the pages in `.cache/pages` first. */
import { defineConfig } from 'vitepress';
import manifest from '../../packages/holdfast/package.json';
import { toSlug } from '../../scripts/markdown.ts';
import sections from '../.cache/pages/sidebar.json';

const NOT_SEARCHED = /^(adr|files|project)\//;
const PROPERTY_ROW = /^\| <a id="([\w-]+)"><\/a> (.+?) \|/gm;

/**
 * The search box shows only 16 results, and pages that merely mention an option would push out the
 * API page that defines it. Indexing each property as a heading ranks it higher, and links to its row.
 */
const propertiesToHeadings = (text) => text.replace(PROPERTY_ROW, '\n###### $2 {:#$1:}\n\n');

/** Skips syntax highlighting, which takes most of the rendering time and which the index discards. */
function renderForSearch(text, env, markdown) {
  if (NOT_SEARCHED.test(env.relativePath)) return '';
  // The pages themselves use this renderer too.
  const { highlight } = markdown.options;
  const html = markdown.set({ highlight: null }).render(propertiesToHeadings(text), env);
  markdown.set({ highlight });
  return html;
}

/**
 * The default theme nests the caret's button inside each sidebar heading's button, which screen
 * readers can't present. The heading already toggles its section, so the caret is just decoration.
 */
const decorativeCarets = {
  name: 'decorative-carets',
  enforce: 'pre',
  transform: (code, id) =>
    id.endsWith('/VPSidebarItem.vue') ? code.replace(/class="caret"[^>]*/, 'class="caret"') : null,
};

const isBelow = ({ items }, folder) => items[0].link.startsWith(folder);
const openSections = (folder) =>
  sections
    .filter((section) => isBelow(section, folder))
    .map((section) => ({ ...section, collapsed: false }));

export default defineConfig({
  title: 'Holdfast',
  description: manifest.description,
  srcDir: '.cache/pages',
  srcExclude: ['public/**'],
  outDir: '.cache/dist',
  cacheDir: '.cache/vite',
  metaChunk: true,
  // `scripts/site/dead-links.ts` checks links instead, including their anchors.
  ignoreDeadLinks: true,
  head: [['link', { rel: 'icon', href: '/icon.svg' }]],
  vite: {
    plugins: [decorativeCarets],
    build: { chunkSizeWarningLimit: 2_000, reportCompressedSize: false },
  },
  markdown: {
    anchor: { slugify: toSlug },
    // Don't parse braces in text, such as "orders/{name}", as attributes.
    attrs: { leftDelimiter: '{:', rightDelimiter: ':}' },
    linkify: false,
    theme: { light: 'github-light-default', dark: 'github-dark-default' },
    config({ renderer, utils }) {
      // Vue would evaluate double braces.
      renderer.rules.code_inline = (tokens, index) =>
        `<code v-pre>${utils.escapeHtml(tokens[index].content)}</code>`;
    },
  },
  transformPageData({ relativePath, frontmatter }) {
    if (relativePath === 'systems.md') frontmatter.pageClass = 'systems';
    if (relativePath.startsWith('reference/api/'))
      Object.assign(frontmatter, { outline: [2, 3], pageClass: 'api', prev: false, next: false });
  },
  themeConfig: {
    logo: { src: '/icon.svg', alt: '' },
    nav: [
      {
        text: 'Guides',
        link: '/guides/database',
        activeMatch: '^/(start|guides|from|production)/',
      },
      { text: 'Systems', link: '/systems' },
      { text: 'Examples', link: '/examples/', activeMatch: '^/examples/' },
      { text: 'Reference', link: '/reference/api/', activeMatch: '^/reference/' },
      { text: 'Simulator', link: '/simulator/', target: '_self' },
    ],
    sidebar: {
      '/': sections.filter(
        (section) => !isBelow(section, '/reference/') && !isBelow(section, '/examples/'),
      ),
      '/examples/': openSections('/examples/'),
      '/reference/': openSections('/reference/'),
    },
    footer: {
      message: `Holdfast ${manifest.version} · ${manifest.license} · <a href="/llms.txt">llms.txt</a>`,
    },
    search: {
      provider: 'local',
      options: {
        _render: renderForSearch,
        miniSearch: {
          searchOptions: {
            // Rank guides above API pages, because they're more likely to answer a question.
            boostDocument: (id) => (/^\/(reference\/api|examples)\//.test(id) ? 0.3 : 1),
          },
        },
      },
    },
  },
});
