// One broker: its effective settings, and the levels of its loggers.

import { call, query, useData } from '../api.js';
import { Card, Heading, Loaded, Tabs, tabOf, toast } from '../parts/basics.js';
import { Table } from '../parts/table.js';
import { html } from '../preact.js';
import { Settings } from './settings.js';

const TABS = { settings: 'Settings', loggers: 'Log levels' };
const LEVELS = ['TRACE', 'DEBUG', 'INFO', 'WARN', 'ERROR', 'FATAL'];

function Loggers({ id }) {
  const scope = { loggers: id };
  const loggers = useData(query('settings', { scope: JSON.stringify(scope) }), 15);
  function change(name, level) {
    const done = call('settings/change', { scope, set: { [name]: level }, delete: [] });
    done.then(() => toast(`${name} logs at ${level}.`), (error) => toast(error.message))
      .then(loggers.reload);
  }
  const level = ({ name, value }) => html`
    <select aria-label="Level of ${name}" value=${value}
      onChange=${(event) => change(name, event.target.value)}>
      ${LEVELS.map((it) => html`<option value=${it}>${it}</option>`)}
    </select>`;
  const columns = [
    { title: 'Logger', kind: 'wide', show: (it) => html`<code>${it.name}</code>` },
    { title: 'Level', show: level },
  ];
  const rootFirst = (a, b) => (b.name === 'root') - (a.name === 'root');
  return html`
    <${Loaded} from=${loggers}>${(all) => html`
      <${Card} title="Loggers" note="A change lasts until the broker's next start.">
        <${Table} label="Loggers" columns=${columns} rows=${all.toSorted(rootFirst)} />
      <//>`}
    <//>`;
}

export function Broker({ id, tab: wantedTab }) {
  const tab = tabOf(TABS, wantedTab);
  return html`
    <${Heading} above="Cluster" title="Broker ${id}" />
    <${Tabs} label="Broker" tabs=${TABS} current=${tab} above=${['cluster', id]} />
    ${tab === 'settings' && html`<${Settings} scope=${{ broker: Number(id) }} />`}
    ${tab === 'loggers' && html`<${Loggers} id=${Number(id)} />`}`;
}
