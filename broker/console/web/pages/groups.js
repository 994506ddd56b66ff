// The list of groups.

import { useData } from '../api.js';
import { plural } from '../format.js';
import { Badge, Card, Empty, Heading, Loaded, Search, matches } from '../parts/basics.js';
import { LAG, Table, numbers } from '../parts/table.js';
import { html, useState } from '../preact.js';
import { link } from '../route.js';

const TONES = { Stable: 'good', Empty: 'plain', Dead: 'plain' };

/** Kafka writes a state as one word, such as PreparingRebalance. */
export const State = ({ of }) => html`
  <${Badge} tone=${TONES[of] ?? 'warn'}>
    ${of.replace(/\B[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`)}
  <//>`;

function topics({ topics = [] }) {
  const more = topics.length > 3 ? ` and ${topics.length - 3} more` : '';
  return html`<span class="quiet">${topics.slice(0, 3).join(', ') + more || '–'}</span>`;
}

const COLUMNS = [
  {
    title: 'Name',
    kind: 'name',
    by: (group) => group.name,
    show: ({ name }) => html`<a href=${link('groups', name)}>${name}</a>`,
  },
  { title: 'State', by: (it) => it.state, show: (it) => html`<${State} of=${it.state} />` },
  { title: 'Type', by: (it) => it.kind, show: (it) => it.kind },
  { title: 'Topics', kind: 'wide', show: topics },
  numbers('Members', 'members'),
  LAG,
];

export function Groups() {
  const groups = useData('groups', 5);
  const [filter, setFilter] = useState('');
  const empty = filter
    ? html`<${Empty} icon="search" title="No group matches">Try a shorter filter.<//>`
    : html`<${Empty} icon="groups" title="No groups to show">
        A group appears when a consumer joins it. Groups that you may not describe are not listed.
      <//>`;
  return html`
    <${Heading} title="Groups"
      note=${groups.data ? plural(groups.data.length, 'group') : '\u00a0'} />
    <${Loaded} from=${groups}>${(all) => html`
      <${Card} actions=${html`
        <${Search} label="Filter groups" value=${filter} onInput=${setFilter} />`}>
        <${Table} label="Groups" columns=${COLUMNS} empty=${empty}
          rows=${all.filter((group) => matches(group.name, filter))} />
      <//>`}
    <//>`;
}
