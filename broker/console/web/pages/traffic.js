// @ts-check
// Who uses the cluster right now: its busiest users, clients, topics and partitions, and its
// connections.

import { query, useData } from '../api.js';
import { bytesPerSecond, compact, count, duration, percent } from '../format.js';
import { Card, Choice, Empty, Heading, Loaded, Search, Tabs } from '../parts/basics.js';
import { matches, tabOf } from '../parts/basics.js';
import { Table, numbers } from '../parts/table.js';
import { html, useState } from '../preact.js';
import { link } from '../route.js';

/**
 * @typedef {{ user: string | null, client_id: string | null }} Client
 * @typedef {{ topic: string, partition?: number }} Place
 * @typedef {{ active: number, busiest: object[] }} Ranking
 * @typedef {Record<'users' | 'clients' | 'topics' | 'partitions', Ranking>} ClusterTraffic
 * @typedef {object} Connection
 * @property {string} user
 * @property {string} client_id
 * @property {string} address
 * @property {string | null} software
 * @property {string | null} throttled_by
 */

const TABS = { busiest: 'Busiest', connections: 'Connections' };
const ORDERS = {
  bytes: 'Bytes',
  in: 'In',
  out: 'Out',
  requests: 'Requests',
  errors: 'Errors',
  throttled: 'Throttled',
};

/**
 * A name that a client has chosen. Null stands for all that a broker had no room for.
 * @param {string | null} name
 */
const chosen = (name) =>
  name || html`<span class="absent">${name == null ? 'others' : 'none'}</span>`;

const USER = { title: 'User', kind: 'name', show: (/** @type {Client} */ row) => chosen(row.user) };
const CLIENT_ID = {
  title: 'Client id',
  kind: 'name wide',
  show: (/** @type {Client} */ row) => chosen(row.client_id),
};

/** @param {string} title */
const placeColumn = (title) => ({
  title,
  kind: 'name wide',
  show: (/** @type {Place} */ { topic, partition }) => html`
    <a href=${link('topics', topic)}>${partition == null ? topic : `${topic}-${partition}`}</a>`,
});

// The broker has chosen the rows by one figure. Sorting them by another would miss its worst ones.
const [IN, OUT, REQUESTS, ERRORS, THROTTLED] = [
  numbers('In', 'bytes_in', bytesPerSecond),
  numbers('Out', 'bytes_out', bytesPerSecond),
  numbers('Requests/s', 'requests', compact),
  numbers('Errors/s', 'errors', compact),
  numbers('Throttled', 'throttled_seconds', percent),
].map((column) => ({ ...column, by: undefined }));
const RATES = [IN, OUT, REQUESTS, ERRORS];

/** @param {{ title: string, columns: object[], of: Ranking }} props */
function Busiest({ title, columns, of: { active, busiest } }) {
  const note = active > busiest.length
    ? `The busiest ${count(busiest.length)} of ${count(active)}`
    : `${count(active)} active`;
  return html`
    <${Card} title=${title} note=${note}>
      <${Table} label=${title} columns=${columns} rows=${busiest} pageSize=${10}
        empty=${html`<${Empty} title="None is active" />`} />
    <//>`;
}

/** @param {ClusterTraffic} traffic */
const rankings = ({ users, clients, topics, partitions }) => html`
  <${Busiest} title="Clients" of=${clients} columns=${[USER, CLIENT_ID, ...RATES, THROTTLED]} />
  <${Busiest} title="Users" of=${users}
    columns=${[{ ...USER, kind: 'name wide' }, ...RATES, THROTTLED]} />
  <${Busiest} title="Topics" of=${topics} columns=${[placeColumn('Topic'), ...RATES]} />
  <${Busiest} title="Partitions" of=${partitions}
    columns=${[placeColumn('Partition'), ...RATES]} />`;

function Rankings() {
  const [order, setOrder] = useState('bytes');
  return html`
    <div><${Choice} label="Sort by" options=${ORDERS} value=${order} onChange=${setOrder} /></div>
    <${Loaded} from=${useData(query('traffic', { order }), 2)}>${rankings}<//>`;
}

/**
 * @param {string} title
 * @param {keyof Connection} name
 */
const textColumn = (title, name) => ({
  title,
  by: (/** @type {Connection} */ row) => row[name] ?? '',
  show: (/** @type {Connection} */ row) => row[name] || '–',
});

const CONNECTION_COLUMNS = [
  { ...textColumn('User', 'user'), kind: 'name' },
  { ...textColumn('Client id', 'client_id'), kind: 'name wide' },
  textColumn('Address', 'address'),
  numbers('Broker', 'broker'),
  textColumn('Software', 'software'),
  numbers('Age', 'age_ms', duration),
  numbers('In', 'bytes_in', bytesPerSecond),
  numbers('Out', 'bytes_out', bytesPerSecond),
  textColumn('Throttled by', 'throttled_by'),
];

function Connections() {
  const [filter, setFilter] = useState('');
  /** @param {Connection} row */
  const isWanted = (row) =>
    matches(`${row.user} ${row.client_id} ${row.address} ${row.software ?? ''}`, filter);
  /** @param {Connection[]} all */
  const table = (all) => html`
    <${Card} actions=${html`
      <${Search} label="Filter connections" value=${filter} onInput=${setFilter} />`}>
      <${Table} label="Connections" columns=${CONNECTION_COLUMNS} rows=${all.filter(isWanted)}
        empty=${html`<${Empty} icon="search" title="No connection to show" />`} />
    <//>`;
  return html`<${Loaded} from=${useData('connections', 5)}>${table}<//>`;
}

/** @param {{ tab?: string }} props */
export function Traffic({ tab: wantedTab }) {
  const tab = tabOf(TABS, wantedTab);
  return html`
    <${Heading} title="Traffic" note="All brokers, in the last few seconds" />
    <${Tabs} label="Traffic" tabs=${TABS} current=${tab} above=${['traffic']} />
    <${tab === 'connections' ? Connections : Rankings} />`;
}
