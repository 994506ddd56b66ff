// One topic: its figures, and the tabs with its messages, partitions, consumers and settings.

import { call, query, useData } from '../api.js';
import { atLeast, bytes, count, plural } from '../format.js';
import { Card, Check, Empty, Figures, Heading, Health, Loaded, Notice } from '../parts/basics.js';
import { Tabs, prose, tabOf, toast, urgency, worstFirst } from '../parts/basics.js';
import { DeleteDialog, Dependents, Dialog, DialogButton } from '../parts/dialogs.js';
import { Field } from '../parts/forms.js';
import { Icon } from '../parts/icons.js';
import { LAG, Table, numbers } from '../parts/table.js';
import { html, useState } from '../preact.js';
import { link } from '../route.js';
import { State } from './groups.js';
import { Messages } from './messages.js';
import { ProduceDialog } from './produce.js';
import { Settings } from './settings.js';
import { TrimDialog } from './trim.js';

const TABS = {
  messages: 'Messages',
  partitions: 'Partitions',
  consumers: 'Consumers',
  settings: 'Settings',
};

const OFFSETS_NOTE = 'Compaction and transactions leave fewer messages';

const isUnhealthy = (partition) => partition.health !== 'healthy';

const replicas = ({ replicas, isr }) => replicas.map((id) => (isr.includes(id)
  ? html`<span class="replica">${id}</span>`
  : html`<span class="replica behind">${id}<span class="unseen"> (not in sync)</span></span>`));

const COLUMNS = [
  { title: 'Partition', by: (it) => it.partition, show: (it) => it.partition },
  { title: 'Leader', by: (it) => it.leader, show: (it) => it.leader ?? 'none' },
  { title: 'Replicas', show: replicas },
  {
    title: 'Health',
    kind: 'wide',
    by: (it) => -urgency(it.health),
    show: (it) => html`
      <${Health} of=${it.health} />${it.problem && html`<p class="why">${prose(it.problem)}</p>`}`,
  },
];

const PLAIN_COLUMNS = [
  ...COLUMNS,
  numbers('First offset', 'start_offset'),
  numbers('End offset', 'end_offset'),
  numbers('Size', 'size_bytes', bytes),
];

/** The number of offsets between two fields of a partition, or null if one is not known. */
const between = (start, end) => (it) =>
  (it[start] == null || it[end] == null ? null : it[end] - it[start]);

/** A column with the first and the last offset of one tier. */
function tier(title, start, end) {
  const by = between(start, end);
  const empty = (it) => (by(it) == null ? '–' : 'none');
  const show = (it) => (by(it) > 0 ? `${count(it[start])} to ${count(it[end] - 1)}` : empty(it));
  return { title, kind: 'number', by, show };
}

const IN_BUCKET = tier('Offsets in the bucket', 'start_offset', 'remote_end_offset');
const ON_DISK = tier('Offsets on disk', 'local_start_offset', 'end_offset');
const TIERED_COLUMNS = [
  ...COLUMNS,
  IN_BUCKET,
  ON_DISK,
  numbers('Size on disk', 'size_bytes', bytes),
];

function GrowDialog({ topic, onDone }) {
  const { name, id, partitions } = topic;
  async function grow({ total }) {
    await call('topic/grow', { name, id, partitions: Number(total) });
    toast(`The topic ${name} now has ${total} partitions.`);
    onDone();
  }
  const least = partitions.length + 1;
  return html`
    <${Dialog} title="Add partitions" action="Add" onSubmit=${grow}>
      <p>Keys will go to other partitions than before, and partitions cannot be removed again.</p>
      <${Dependents} of=${topic} />
      <${Field} label="Partitions in all">
        <input name="total" type="number" required min=${least} max="1000000" />
      <//>
    <//>`;
}

function Partitions({ topic, reload }) {
  const [onlyUnhealthy, setOnlyUnhealthy] = useState(false);
  const dialog = html`<${GrowDialog} topic=${topic} onDone=${reload} />`;
  const trim = html`<${TrimDialog} topic=${topic} onDone=${reload} />`;
  const tools = html`
    <${Check} label="Only unhealthy" value=${onlyUnhealthy} onChange=${setOnlyUnhealthy} />
    <div class="actions">
      <${DialogButton} dialog=${trim}>Delete records<//>
      <${DialogButton} dialog=${dialog}>Add partitions<//>
    </div>`;
  return html`
    <${Card} actions=${tools}>
      <${Table} label="Partitions" columns=${topic.is_tiered ? TIERED_COLUMNS : PLAIN_COLUMNS}
        rows=${onlyUnhealthy ? topic.partitions.filter(isUnhealthy) : topic.partitions}
        empty=${html`<${Empty} icon="good" title="All partitions are healthy" />`} />
    <//>`;
}

const CONSUMER_COLUMNS = [
  {
    title: 'Group',
    kind: 'name',
    by: (it) => it.name,
    show: ({ name }) => html`<a href=${link('groups', name)}>${name}</a>`,
  },
  { title: 'State', by: (it) => it.state, show: (it) => html`<${State} of=${it.state} />` },
  { title: 'Type', kind: 'wide', by: (it) => it.kind, show: (it) => it.kind },
  numbers('Members', 'members'),
  LAG,
];

function Consumers({ name }) {
  const empty = html`
    <${Empty} icon="groups" title="No group reads this topic">
      Consumers without a group, and groups that you may not describe, are not listed.
    <//>`;
  return html`
    <${Loaded} from=${useData(query('topic/consumers', { name }), 10)}>${(groups) => html`
      <${Card}>
        <${Table} label="Consumers" columns=${CONSUMER_COLUMNS} rows=${groups} empty=${empty} />
      <//>`}
    <//>`;
}

/** The sum of a figure over the partitions, as far as it is known. */
function total(partitions, figure, format = count) {
  const known = partitions.map(figure).filter((value) => value != null);
  const text = format(known.length ? known.reduce((sum, value) => sum + value) : null);
  return known.length && known.length < partitions.length ? atLeast(text) : text;
}

function Summary({ topic: { partitions, is_tiered: isTiered } }) {
  const unhealthy = partitions.filter(isUnhealthy).sort(worstFirst);
  const tiers = [
    ['In the bucket', total(partitions, IN_BUCKET.by)],
    ['On disk', total(partitions, ON_DISK.by)],
  ];
  const lines = unhealthy.slice(0, 3).map((it) => `Partition ${it.partition}: ${it.problem}`);
  return html`
    ${unhealthy.length > 0 && html`
      <${Notice} tone=${urgency(unhealthy[0].health) > 1 ? 'bad' : 'warn'} lines=${lines}
        title=${plural(unhealthy.length, 'unhealthy partition')} />`}
    <${Figures} items=${[
      ['Offsets', total(partitions, between('start_offset', 'end_offset')), OFFSETS_NOTE],
      ...(isTiered ? tiers : []),
      [isTiered ? 'Size on disk' : 'Size', total(partitions, (it) => it.size_bytes, bytes)],
      ['Partitions', count(partitions.length)],
      ['Replicas', count(partitions[0]?.replicas.length)],
    ]} />`;
}

export function Topic({ name, tab: wantedTab }) {
  const topic = useData(query('topic', { name }), 5);
  const [produced, setProduced] = useState(0);
  const tab = tabOf(TABS, wantedTab);
  function onProduced() {
    setProduced(produced + 1);
    topic.reload();
  }
  const remove = html`
    <${DeleteDialog} kind="topic" subject=${topic.data}>
      All messages of this topic are deleted. This cannot be undone.
    <//>`;
  const produce = html`<${ProduceDialog} topic=${topic.data} onDone=${onProduced} />`;
  return html`
    <${Heading} above="Topics" title=${name}>
      ${topic.data && html`
        <${DialogButton} dialog=${remove}>Delete<//>
        <${DialogButton} kind="primary" dialog=${produce}>
          <${Icon} name="plus" />Produce a message
        <//>`}
    <//>
    <${Loaded} from=${topic}>${(data) => html`
      <${Summary} topic=${data} />
      <${Tabs} label="Topic" tabs=${TABS} current=${tab} above=${['topics', name]} />
      ${tab === 'messages' && html`<${Messages} topic=${data} version=${produced} />`}
      ${tab === 'partitions' && html`<${Partitions} topic=${data} reload=${topic.reload} />`}
      ${tab === 'consumers' && html`<${Consumers} name=${name} />`}
      ${tab === 'settings' && html`<${Settings} scope=${{ topic: name }} />`}`}
    <//>`;
}
