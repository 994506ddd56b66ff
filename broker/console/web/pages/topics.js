// The list of topics, and the dialog that creates one.

import { call, useData } from '../api.js';
import { bytes, plural } from '../format.js';
import { Badge, Card, Check, Empty, Heading, Health, Loaded, Search } from '../parts/basics.js';
import { matches, toast, urgency } from '../parts/basics.js';
import { Dialog, DialogButton } from '../parts/dialogs.js';
import { Field, optionalNumber, pairs } from '../parts/forms.js';
import { Icon } from '../parts/icons.js';
import { Table, numbers } from '../parts/table.js';
import { html, useState } from '../preact.js';
import { go, link } from '../route.js';

const COLUMNS = [
  {
    title: 'Name',
    kind: 'name wide',
    by: (topic) => topic.name,
    show: ({ name, is_tiered: isTiered }) => html`
      <a href=${link('topics', name)}>${name}</a>${isTiered && html` <${Badge}>Tiered<//>`}`,
  },
  {
    title: 'Health',
    by: (topic) => -urgency(topic.health),
    show: (topic) => html`<${Health} of=${topic.health} />`,
  },
  numbers('Partitions', 'partitions'),
  numbers('Replicas', 'replication_factor'),
  numbers('Offsets', 'messages'),
  numbers('Size', 'size_bytes', bytes),
];

function CreateDialog() {
  async function create({ name, partitions, replicas, settings }) {
    await call('topic/create', {
      name,
      partitions: optionalNumber(partitions),
      replication_factor: optionalNumber(replicas),
      settings: Object.fromEntries(pairs(settings)),
    });
    toast(`The topic ${name} was created.`);
    go('topics', name);
  }
  return html`
    <${Dialog} title="Create a topic" action="Create" onSubmit=${create}>
      <${Field} label="Name" hint="Letters, digits, dots, dashes and underscores.">
        <input name="name" required maxlength="249" autocomplete="off" />
      <//>
      <div class="fields">
        <${Field} label="Partitions">
          <input name="partitions" type="number" min="1" max="1000000" placeholder="Default" />
        <//>
        <${Field} label="Replicas">
          <input name="replicas" type="number" min="1" max="1000" placeholder="Default" />
        <//>
      </div>
      <${Field} label="Settings" hint="Optional. One name=value on each line.">
        <textarea name="settings" rows="3" placeholder="retention.ms=86400000" />
      <//>
    <//>`;
}

export function Topics() {
  const topics = useData('topics', 5);
  const [filter, setFilter] = useState('');
  const [showsInternal, setShowsInternal] = useState(false);
  const listed = topics.data?.filter((topic) => showsInternal || !topic.is_internal);
  const partitions = listed?.reduce((sum, topic) => sum + topic.partitions, 0);
  const note = listed && `${plural(listed.length, 'topic')}, ${plural(partitions, 'partition')}`;
  const tools = html`
    <${Search} label="Filter topics" value=${filter} onInput=${setFilter} />
    <${Check} label="Internal topics" value=${showsInternal} onChange=${setShowsInternal} />`;
  const empty = filter
    ? html`<${Empty} icon="search" title="No topic matches">Try a shorter filter.<//>`
    : html`<${Empty} icon="topics" title="No topics to show">
        Create one to get started. Topics that you may not describe are not listed.
      <//>`;
  return html`
    <${Heading} title="Topics" note=${note ?? '\u00a0'}>
      <${DialogButton} kind="primary" dialog=${html`<${CreateDialog} />`}>
        <${Icon} name="plus" />Create topic
      <//>
    <//>
    <${Loaded} from=${topics}>${() => html`
      <${Card} actions=${tools}>
        <${Table} label="Topics" columns=${COLUMNS} empty=${empty}
          rows=${listed.filter((topic) => matches(topic.name, filter))} />
      <//>`}
    <//>`;
}
