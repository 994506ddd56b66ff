// The console's frame: the session, the navigation, and the choice of the page.

import { call, useData } from './api.js';
import { ZONE } from './format.js';
import { Marks } from './marks.js';
import { Access } from './pages/access.js';
import { Broker } from './pages/broker.js';
import { Cluster } from './pages/cluster.js';
import { Group } from './pages/group.js';
import { Groups } from './pages/groups.js';
import { Closed, Entrance, Login } from './pages/login.js';
import { Mirrors } from './pages/mirrors.js';
import { Overview } from './pages/overview.js';
import { Subject } from './pages/subject.js';
import { Subjects } from './pages/subjects.js';
import { Topic } from './pages/topic.js';
import { Topics } from './pages/topics.js';
import { Traffic } from './pages/traffic.js';
import { Transactions } from './pages/transactions.js';
import { Failure, Toasts, toast } from './parts/basics.js';
import { Dialogs } from './parts/dialogs.js';
import { Icon } from './parts/icons.js';
import { html, render, useEffect, useRef } from './preact.js';
import { link, useRoute } from './route.js';

const SECTIONS = {
  overview: 'Overview',
  traffic: 'Traffic',
  topics: 'Topics',
  groups: 'Groups',
  schemas: 'Schemas',
  transactions: 'Transactions',
  mirrors: 'Mirrors',
  access: 'Access',
  cluster: 'Cluster',
};
const systemIsDark = matchMedia('(prefers-color-scheme: dark)');

function applyTheme() {
  const theme = localStorage.getItem('theme') ?? (systemIsDark.matches ? 'dark' : 'light');
  document.documentElement.dataset.theme = theme;
  dispatchEvent(new Event('theme'));
}

function switchTheme() {
  const wantsDark = document.documentElement.dataset.theme !== 'dark';
  if (wantsDark === systemIsDark.matches) localStorage.removeItem('theme');
  else localStorage.setItem('theme', wantsDark ? 'dark' : 'light');
  applyTheme();
}

/** The key / moves to the page's filter. */
function focusFilter(event) {
  const filter = document.querySelector('main input[type=search]');
  if (event.key !== '/' || !filter || event.target.closest('input, textarea, dialog')) return;
  event.preventDefault();
  filter.focus();
}

function page(section, name, tab, session) {
  if (section === 'topics') {
    return name ? html`<${Topic} key=${name} name=${name} tab=${tab} />` : html`<${Topics} />`;
  }
  if (section === 'groups') {
    return name ? html`<${Group} key=${name} name=${name} />` : html`<${Groups} />`;
  }
  if (section === 'schemas') {
    return name ? html`<${Subject} key=${name} name=${name} tab=${tab} />` : html`<${Subjects} />`;
  }
  if (section === 'traffic') return html`<${Traffic} tab=${name} />`;
  if (section === 'transactions') return html`<${Transactions} />`;
  if (section === 'mirrors') return html`<${Mirrors} />`;
  if (section === 'access') return html`<${Access} tab=${name} />`;
  if (section === 'cluster' && name) return html`<${Broker} key=${name} id=${name} tab=${tab} />`;
  return html`<${section === 'cluster' ? Cluster : Overview} nodeId=${session.node_id} />`;
}

function Frame({ session, onLogout }) {
  const [first, name, tab] = useRoute();
  const section = Object.hasOwn(SECTIONS, first) ? first : 'overview';
  const main = useRef();
  const isFirstPage = useRef(true);
  useEffect(() => {
    document.title = `${name ?? SECTIONS[section]} · Ringlog`;
    if (!isFirstPage.current) main.current.focus({ preventScroll: true });
    isFirstPage.current = false;
    scrollTo(0, 0);
  }, [section, name]);
  const logOut = () => call('logout', {}).then(onLogout, (error) => toast(error.message));
  return html`
    <div class="frame">
      <header class="side">
        <button class="skip" onClick=${() => main.current.focus()}>Skip to the content</button>
        <div class="brand"><img src="console/icon.svg" alt="" /> Ringlog</div>
        <nav aria-label="Sections">
          ${Object.entries(SECTIONS).map(([id, label]) => html`
            <a href=${link(id)} aria-current=${id === section ? 'page' : null}>
              <${Icon} name=${id} />${label}
            </a>`)}
        </nav>
        <div class="side-foot">
          <button onClick=${switchTheme}><${Icon} name="theme" />Switch theme</button>
          ${session.mode === 'login' && html`
            <button onClick=${logOut}>
              <${Icon} name="leave" /><span class="clip">Log out ${session.user}</span>
            </button>`}
          <p>Node ${session.node_id} · version ${session.version}<br />Times are in ${ZONE}</p>
        </div>
      </header>
      <main tabindex="-1" ref=${main}>
        <${Marks} />
        ${page(section, name, tab, session)}<${Dialogs} key=${link(section, name, tab)} />
        <${Toasts} />
      </main>
    </div>`;
}

function App() {
  const { data: session, error, reload } = useData('session');
  useEffect(() => addEventListener('session-ended', reload), []);
  if (!session) {
    if (!error) return html`<${Marks} />`;
    return html`<${Entrance} title="Ringlog"><${Failure} error=${error} /><//>`;
  }
  if (session.mode === 'closed') return html`<${Closed} why=${session.why} />`;
  if (session.user == null) return html`<${Login} session=${session} onLogin=${reload} />`;
  return html`<${Frame} session=${session} onLogout=${reload} />`;
}

applyTheme();
systemIsDark.addEventListener('change', applyTheme);
addEventListener('keydown', focusFilter);
render(html`<${App} />`, document.body.appendChild(document.createElement('div')));
document.getElementById('unstarted').remove();
