// The small parts from which the pages are built.

import { percent } from '../format.js';
import { html, useEffect, useState } from '../preact.js';
import { link } from '../route.js';
import { Icon } from './icons.js';

/** A page's title. `above` is the section that it belongs to, and the children are its actions. */
export const Heading = ({ title, above, badge, note, children }) => html`
  <div class="heading">
    <div>
      ${above && html`<a class="above" href=${link(above.toLowerCase())}>${above}</a>`}
      <div class="title"><h1>${title}</h1>${badge}</div>
      ${note && html`<p class="quiet">${note}</p>`}
    </div>
    <div class="actions">${children}</div>
  </div>`;

export const Card = ({ title, note, actions, children }) => html`
  <section class="card">
    ${(title || actions) && html`
      <div class="card-head">
        ${title && html`<div><h2>${title}</h2>${note && html`<p class="quiet">${note}</p>`}</div>`}
        ${actions}
      </div>`}
    ${children}
  </section>`;

/** A row of figures. Each item is a label, a value and an optional note. */
export const Figures = ({ items }) => html`
  <dl class="figures">
    ${items.map(([label, value, note]) => html`
      <div>
        <dt>${label}</dt>
        <dd>${value}${note && html`<small>${note}</small>`}</dd>
      </div>`)}
  </dl>`;

/** `tone` is good, warn, bad or plain. */
export const Badge = ({ tone = 'plain', children }) =>
  html`<span class="badge ${tone}">${children}</span>`;

const HEALTH = {
  healthy: ['good', 'Healthy'],
  under_replicated: ['warn', 'Under-replicated'],
  unknown: ['warn', 'Unknown'],
  partly_unreadable: ['bad', 'Partly unreadable'],
  below_min_isr: ['bad', 'Below min ISR'],
  offline: ['bad', 'Offline'],
};

export const Health = ({ of }) => html`<${Badge} tone=${HEALTH[of][0]}>${HEALTH[of][1]}<//>`;
export const urgency = (health) => Object.keys(HEALTH).indexOf(health);
export const worstFirst = (a, b) => urgency(b.health) - urgency(a.health);

/** A bar that is filled to `share`, with the same fact as text beside it. */
export const Meter = ({ share, isAlarming }) => html`
  <div class="meter ${isAlarming ? 'bad' : ''}">
    <div class="track"><div style=${{ width: `${Math.min(share || 0, 1) * 100}%` }} /></div>
    <span>${percent(share)}</span>
  </div>`;

/** The broker's sentences put commands between backticks. */
export const prose = (text) =>
  text.split('`').map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));

const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);

export const Notice = ({ tone, title, lines = [], role }) => html`
  <div class="notice ${tone}" role=${role}>
    <${Icon} name=${tone === 'good' ? 'good' : 'warning'} />
    <div>
      ${title && html`<strong>${title}</strong>`}
      ${lines.map((line) => html`<p>${prose(capitalized(line))}</p>`)}
    </div>
  </div>`;

export const Empty = ({ icon = 'empty', title, children }) => html`
  <div class="empty">
    <${Icon} name=${icon} />
    <strong>${title}</strong>
    <p>${children}</p>
  </div>`;

const FAILURES = {
  403: ['lock', 'You lack the right to see this'],
  404: ['search', 'Not found'],
};

export function Failure({ error }) {
  const [icon, title] = FAILURES[error.status] ?? ['warning', 'This cannot be shown now'];
  const text = prose(capitalized(error.message));
  return html`<div role="alert"><${Empty} icon=${icon} title=${title}>${text}<//></div>`;
}

export const Loading = () =>
  html`<div class="loading" role="status" aria-label="Loading"><div /><div /><div /></div>`;

/** Shows `children(data)` once the result of `useData` has data. */
export function Loaded({ from: { data, error }, children }) {
  if (!data) return html`<${Card}>${error ? html`<${Failure} error=${error} />` : Loading()}<//>`;
  return children(data);
}

export const Search = ({ label, value, onInput }) => html`
  <label class="search">
    <${Icon} name="search" />
    <input type="search" aria-label=${label} placeholder=${label} value=${value}
      onInput=${(event) => onInput(event.target.value)} />
    <kbd aria-hidden="true">/</kbd>
  </label>`;

export const matches = (text, filter) => text.toLowerCase().includes(filter.toLowerCase());

export const Check = ({ label, value, onChange }) => html`
  <label class="check">
    <input type="checkbox" checked=${value} onChange=${(event) => onChange(event.target.checked)} />
    ${label}
  </label>`;

/** Buttons of which one is pressed. `options` has the label of each value. */
export const Choice = ({ label, options, value, onChange }) => html`
  <div class="choice" role="group" aria-label=${label}>
    ${Object.entries(options).map(([id, text]) => html`
      <button type="button" aria-pressed=${String(id === value)} onClick=${() => onChange(id)}>
        ${text}
      </button>`)}
  </div>`;

/** Links to the tabs of a page. `tabs` has the label of each, and `above` is the page's address. */
export const Tabs = ({ label, tabs, current, above }) => html`
  <nav class="tabs" aria-label=${label}>
    ${Object.entries(tabs).map(([id, text]) => html`
      <a href=${link(...above, id)} aria-current=${id === current ? 'page' : null}>${text}</a>`)}
  </nav>`;

/** The tab that the address names, or else the first one. */
export const tabOf = (tabs, wanted) =>
  (Object.hasOwn(tabs, wanted) ? wanted : Object.keys(tabs)[0]);

/** Says for a few seconds that something has happened. */
export const toast = (text) => dispatchEvent(new CustomEvent('toast', { detail: text }));

export function Toasts() {
  const [text, setText] = useState();
  useEffect(() => {
    let timer;
    function show(event) {
      setText(event.detail);
      clearTimeout(timer);
      // A long text needs more time to be read.
      timer = setTimeout(setText, Math.max(4000, 80 * event.detail.length));
    }
    addEventListener('toast', show);
    return () => removeEventListener('toast', show);
  }, []);
  return html`<div class="toasts" role="status">${text && html`<p>${text}</p>`}</div>`;
}
