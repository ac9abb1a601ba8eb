/** Adds the demo's top-level tabs to a page. The server loads this script into all three pages. */
const TABS = { Demo: '/', Console: '/console/#/locks', Simulator: '/simulator/' };

const nav = Object.assign(document.createElement('nav'), {
  className: 'demo-tabs',
  ariaLabel: 'Demo',
});
for (const [textContent, href] of Object.entries(TABS)) {
  const ariaCurrent = href.split('#')[0] === location.pathname ? 'page' : null;
  nav.append(Object.assign(document.createElement('a'), { textContent, href, ariaCurrent }));
}
document.body.prepend(nav);
