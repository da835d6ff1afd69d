// The frame around the pages, and the loop that draws them.

import { h, render } from './dom.js';
import { read } from './documents.js';
import { capital, duration } from './format.js';
import { cluster, verdictBanner } from './pages/cluster.js';
import { groups } from './pages/groups.js';
import { nodes } from './pages/nodes.js';
import { plugins } from './pages/plugins.js';
import { recipes } from './pages/recipes.js';
import { sessions } from './pages/sessions.js';
import { command, empty, hero, icon, link, message, name, outage } from './parts.js';
import { current, page, subject } from './route.js';
import { folkmoot } from './shell.js';
import { hasToken, setToken, staleness, store, tracking } from './store.js';

/** @import { Child } from './dom.js' */
/** @import { Route } from './route.js' */

/** @type {Map<string, (route: Route) => Child>} Each gets the parts of the address after its name. */
const PAGES = new Map(Object.entries({ cluster, recipes, sessions, groups, nodes, plugins }));
const THEME = 'folkmoot-theme';

const root = /** @type {HTMLElement} */ (document.getElementById('app'));
let wantsToken = false;
let wasSigningIn = false;
let isScheduled = false;

const focusContent = () => document.querySelector('main')?.focus({ preventScroll: true });

function draw() {
  const {
    parts: [first = 'cluster', ...parts],
    query,
  } = current();
  const isSigningIn = wantsToken || store.refusal !== undefined;
  const showsVerdict = first === 'cluster' && parts.length === 0;
  const [me, content, verdict] = tracking(() =>
    isSigningIn
      ? [undefined, signIn(), undefined]
      : [
          read.whoami().data,
          (PAGES.get(first) ?? unknown)({ parts, query }),
          showsVerdict ? undefined : verdictBanner(),
        ],
  );
  const stale = store.paused ? undefined : staleness();
  const tab = (/** @type {string} */ tab) =>
    h('a', { href: page([tab]), 'aria-current': tab === first && 'page' }, capital(tab));
  render(root, [
    h('button.skip', { onclick: focusContent }, 'Skip to the content'),
    h(
      'header.top',
      {},
      h(
        'a.brand',
        { href: page([]) },
        h('img', { src: 'dashboard/icon.svg', alt: '', width: 22, height: 22 }),
        'Folkmoot',
      ),
      h('nav', { 'aria-label': 'Main' }, [...PAGES.keys()].map(tab)),
      h('div.tools', {}, !isSigningIn && updates(stale !== undefined), themeButton(), !isSigningIn && identity(me)),
    ),
    h('div.alarm', { role: 'status' }, stale && alarm(stale), verdict),
    h('main', { key: subject(), tabindex: -1, class: stale?.ageMs && 'stale' }, content),
  ]);
  if (isSigningIn && !wasSigningIn) document.getElementById('token')?.focus();
  wasSigningIn = isSigningIn;
  document.title = [parts.at(-1), capital(first), 'Folkmoot'].filter(Boolean).join(' · ');
}

function schedule() {
  if (isScheduled) return;
  isScheduled = true;
  requestAnimationFrame(() => {
    isScheduled = false;
    draw();
  });
}

const unknown = () => [
  hero({ title: 'There is no such page' }),
  empty('Check the address', link(page([]), 'Go to the cluster')),
];

/** @param {boolean} isStale */
function updates(isStale) {
  const onclick = () => {
    store.paused = !store.paused;
    draw();
  };
  const [tone, word] = store.paused ? ['warn', 'Paused'] : isStale ? ['bad', 'Stale'] : ['good', 'Live'];
  const label = store.paused ? 'Resume updates' : 'Pause updates';
  return [
    h('span.pulse', { class: tone }, word),
    h('button', { key: 'pause', onclick, title: label, 'aria-label': label }, icon(store.paused ? 'play' : 'pause')),
  ];
}

/** @param {NonNullable<ReturnType<typeof staleness>>} stale */
function alarm({ failure, ageMs, isLeaderless }) {
  const [reason, advice] = isLeaderless
    ? ['This server has no leader.', 'Its nodes, locks, sessions and groups can be stale.']
    : outage(failure);
  // A screen reader would repeat the message with each second of the age.
  const old = ageMs !== undefined && [
    'This is old data',
    h('span', { 'aria-hidden': 'true' }, `, from ${duration(ageMs)} ago`),
    '. ',
  ];
  return h('p.warn', {}, h('strong', {}, icon('warn'), ' ', reason), ' ', old, advice);
}

function themeButton() {
  const onclick = () => {
    const system = matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light';
    if (localStorage.getItem(THEME)) localStorage.removeItem(THEME);
    else localStorage.setItem(THEME, system === 'dark' ? 'light' : 'dark');
    applyTheme();
  };
  const label = 'Switch between light and dark';
  return h('button', { key: 'theme', onclick, title: label, 'aria-label': label }, icon('theme'));
}

function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem(THEME) ?? '';
}

/** @param {import('./api.js').Whoami} [me] */
function identity(me) {
  const label = hasToken() ? 'Sign out' : 'Use a token';
  const onclick = () => {
    wantsToken = !hasToken();
    setToken(null);
  };
  const attributes = { key: 'identity', onclick, title: label, 'aria-label': me ? `${me.identity}: ${label}` : label };
  return h('button', attributes, icon('key'), me && name(me.identity));
}

function signIn() {
  const finish = (/** @type {string | null} */ token) => {
    wantsToken = false;
    setToken(token);
  };
  const onsubmit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    finish(String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get('token')).trim());
  };
  // A header can have no other characters.
  const field = { id: 'token', name: 'token', type: 'password', required: true, pattern: '\\s*[!-~]+\\s*' };
  return h(
    'div.sign-in',
    {},
    hero({
      title: 'Sign in with a token',
      lead: 'You see what your identity may read. Only this tab keeps the token.',
    }),
    h(
      'form',
      { onsubmit },
      h('label', { for: 'token' }, 'Bearer token'),
      h('input', { ...field, autocomplete: 'off' }),
      h('button.primary', {}, 'Sign in'),
      wantsToken && h('button', { type: 'button', onclick: () => finish(null) }, 'Cancel'),
    ),
    h('p', { role: 'alert' }, hasToken() && store.refusal && message(store.refusal.message)),
    h('p.faint', {}, 'An administrator creates one for your identity:'),
    command(folkmoot('auth token', ['ops/ann'], '--valid-for 1d')),
  );
}

let shownPage = subject();
addEventListener('hashchange', () => {
  const before = shownPage;
  shownPage = subject();
  draw();
  if (shownPage !== before) focusContent();
  // The browser restores the position on a page that its history has visited.
  if (shownPage !== before && history.state === null) scrollTo(0, 0);
  history.replaceState('visited', '');
});
history.replaceState('visited', '');
addEventListener('resize', schedule);
document.addEventListener('visibilitychange', schedule);
// Drawing requests the documents that are due. A hidden page gets no frames, and so requests none.
setInterval(() => store.paused || schedule(), 1000);
store.onchange = schedule;
applyTheme();
draw();
