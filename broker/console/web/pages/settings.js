// The settings of a topic, with their meaning.

import { call, query, useData } from '../api.js';
import { bytes, duration } from '../format.js';
import { Badge, Card, Check, Empty, Loaded, Search, matches, toast } from '../parts/basics.js';
import { Dialog, Field } from '../parts/forms.js';
import { Table } from '../parts/table.js';
import { html, useState } from '../preact.js';

const SOURCES = { topic: 'Topic', broker: 'Broker', cluster: 'Cluster', broker_file: 'Broker' };

const isOwn = (setting) => setting.source === 'topic';

/** What a number of milliseconds or bytes means. */
function inWords({ name, value }) {
  const format = name.endsWith('.ms') ? duration : name.endsWith('.bytes') ? bytes : null;
  if (value === '9223372036854775807' || (format && value === '-1')) return 'no limit';
  return format && Number(value) >= 1000 ? format(Number(value)) : null;
}

function EditDialog({ topic, setting, onDone, onClose }) {
  const [usesDefault, setUsesDefault] = useState(false);
  const [value, setValue] = useState(setting.value ?? '');
  async function save() {
    const change = usesDefault
      ? { set: {}, delete: [setting.name] }
      : { set: { [setting.name]: value }, delete: [] };
    await call('topic/change', { name: topic, ...change });
    toast(`${setting.name} was changed.`);
    onDone();
  }
  return html`
    <${Dialog} title=${setting.name} action="Save" onSubmit=${save} onClose=${onClose}>
      <p>${setting.documentation}</p>
      <${Field} label="Value" hint=${inWords({ name: setting.name, value }) ?? '\u00a0'}>
        <input value=${value} disabled=${usesDefault} autocomplete="off"
          onInput=${(event) => setValue(event.target.value)} />
      <//>
      ${isOwn(setting) && html`
        <${Check} label="Use the default" value=${usesDefault} onChange=${setUsesDefault} />`}
    <//>`;
}

const columns = (edit) => [
  {
    title: 'Setting',
    kind: 'wide',
    show: (it) => html`<strong>${it.name}</strong><p class="why">${it.documentation}</p>`,
  },
  {
    title: 'Value',
    kind: 'value',
    show: (it) => html`
      ${it.value ? html`<code>${it.value}</code>` : html`<span class="absent">not set</span>`}
      <p class="why">${inWords(it)}</p>`,
  },
  {
    title: 'Set by',
    show: (it) => html`
      <${Badge} tone=${isOwn(it) ? 'own' : 'plain'}>${SOURCES[it.source] ?? 'Default'}<//>`,
  },
  {
    title: html`<span class="unseen">Action</span>`,
    show: (it) => !it.is_read_only && html`
      <button class="button" aria-label="Edit ${it.name}" onClick=${() => edit(it)}>Edit</button>`,
  },
];

export function Settings({ name }) {
  const settings = useData(query('topic/settings', { name }), 15);
  const [filter, setFilter] = useState('');
  const [edited, setEdited] = useState();
  const isWanted = (it) => matches(`${it.name} ${it.documentation}`, filter);
  const ownFirst = (a, b) => isOwn(b) - isOwn(a) || a.name.localeCompare(b.name);
  return html`
    <${Loaded} from=${settings}>${(all) => html`
      <${Card} actions=${html`
        <${Search} label="Filter settings" value=${filter} onInput=${setFilter} />`}>
        <${Table} label="Settings" columns=${columns(setEdited)} pageSize=${100}
          rows=${all.filter(isWanted).sort(ownFirst)}
          empty=${html`<${Empty} icon="search" title="No setting matches" />`} />
      <//>`}
    <//>
    ${edited && html`
      <${EditDialog} topic=${name} setting=${edited} onDone=${settings.reload}
        onClose=${() => setEdited()} />`}`;
}
