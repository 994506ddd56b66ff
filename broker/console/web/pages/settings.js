// The settings of a topic, a broker or the cluster, with their meaning.

import { call, query, useData } from '../api.js';
import { bytes, duration } from '../format.js';
import { Badge, Card, Check, Empty, Loaded, Notice, Search } from '../parts/basics.js';
import { matches, toast } from '../parts/basics.js';
import { Dialog, DialogButton } from '../parts/dialogs.js';
import { Field } from '../parts/forms.js';
import { Table, actions } from '../parts/table.js';
import { html, useState } from '../preact.js';

const SOURCES = {
  topic: 'Topic',
  broker: 'Broker',
  cluster: 'Cluster',
  broker_file: 'Start of the broker',
};

/** What a number of milliseconds or bytes means. */
function inWords({ name, value }) {
  const format = name.endsWith('.ms') ? duration : name.endsWith('.bytes') ? bytes : null;
  if (value === '9223372036854775807' || (format && value === '-1')) return 'no limit';
  return format && Number(value) >= 1000 ? format(Number(value)) : null;
}

function EditDialog({ scope, setting, onDone }) {
  const [usesDefault, setUsesDefault] = useState(false);
  const [isForAll, setForAll] = useState(setting.source === 'cluster');
  const [value, setValue] = useState(setting.value ?? '');
  const target = scope.topic ? 'topic' : isForAll ? 'cluster' : 'broker';
  function changeTarget(isForAll) {
    setForAll(isForAll);
    setUsesDefault(false);
  }
  // A hidden value is shown as empty, and saving that would erase it.
  const needsValue = setting.is_sensitive;
  async function save() {
    const change = usesDefault
      ? { set: {}, delete: [setting.name] }
      : { set: { [setting.name]: value }, delete: [] };
    const request = { scope: target === 'cluster' ? target : scope, ...change };
    const { overrides } = await call('settings/change', request);
    toast(overrides.length
      ? `The default of ${setting.name} was changed, but ${overrides.join(', and ')}.`
      : `${setting.name} was changed.`);
    onDone();
  }
  return html`
    <${Dialog} title=${setting.name} action="Save" onSubmit=${save}>
      <p>${setting.documentation}</p>
      <${Field} label="Value" hint=${inWords({ name: setting.name, value }) ?? '\u00a0'}>
        <input value=${value} disabled=${usesDefault} required=${needsValue} autocomplete="off"
          onInput=${(event) => setValue(event.target.value)} />
      <//>
      ${!scope.topic && html`
        <${Check} label="For all brokers" value=${isForAll} onChange=${changeTarget} />`}
      ${isForAll && setting.source === 'broker' && html`
        <${Notice} tone="warn" lines=${['This broker has its own value, which still wins.']} />`}
      ${setting.source === target && html`
        <${Check} label="Use the default" value=${usesDefault} onChange=${setUsesDefault} />`}
    <//>`;
}

const absent = (it) => html`<span class="absent">${it.is_sensitive ? 'hidden' : 'not set'}</span>`;

const columns = (dialog, isOwn) => [
  {
    title: 'Setting',
    kind: 'wide',
    show: (it) => html`<strong>${it.name}</strong><p class="why">${it.documentation}</p>`,
  },
  {
    title: 'Value',
    kind: 'value',
    show: (it) => html`
      ${it.value ? html`<code>${it.value}</code>` : absent(it)}
      <p class="why">${inWords(it)}</p>`,
  },
  {
    title: 'Set by',
    show: (it) => html`
      <${Badge} tone=${isOwn(it) ? 'own' : 'plain'}>${SOURCES[it.source] ?? 'Default'}<//>`,
  },
  actions((it) => !it.is_read_only && html`
    <${DialogButton} label="Edit ${it.name}" dialog=${dialog(it)}>Edit<//>`),
];

/** `scope` is `{topic: name}` or `{broker: id}`. */
export function Settings({ scope }) {
  const settings = useData(query('settings', { scope: JSON.stringify(scope) }), 15);
  const isOwn = (it) => (scope.topic ? it.source === 'topic' : it.source !== 'default');
  const [filter, setFilter] = useState('');
  const dialog = (setting) => html`
    <${EditDialog} scope=${scope} setting=${setting} onDone=${settings.reload} />`;
  const isWanted = (it) => matches(`${it.name} ${it.documentation}`, filter);
  const ownFirst = (a, b) => isOwn(b) - isOwn(a) || a.name.localeCompare(b.name);
  return html`
    <${Loaded} from=${settings}>${(all) => html`
      <${Card} actions=${html`
        <${Search} label="Filter settings" value=${filter} onInput=${setFilter} />`}>
        <${Table} label="Settings" columns=${columns(dialog, isOwn)} pageSize=${100}
          rows=${all.filter(isWanted).sort(ownFirst)} keyOf=${(it) => it.name}
          empty=${html`<${Empty} icon="search" title="No setting matches" />`} />
      <//>`}
    <//>`;
}
