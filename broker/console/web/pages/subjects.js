// The list of the schema registry's subjects.

import { useData } from '../api.js';
import { plural } from '../format.js';
import { Card, Empty, Heading, Loaded, Search, matches } from '../parts/basics.js';
import { Table, numbers } from '../parts/table.js';
import { html, useState } from '../preact.js';
import { link } from '../route.js';

export const FORMATS = { AVRO: 'Avro', PROTOBUF: 'Protobuf', JSON: 'JSON Schema' };

const COLUMNS = [
  {
    title: 'Subject',
    kind: 'name',
    by: (subject) => subject.name,
    show: ({ name }) => html`<a href=${link('schemas', name)}>${name}</a>`,
  },
  {
    title: 'Format',
    kind: 'wide',
    by: (it) => it.format ?? '',
    show: (it) => FORMATS[it.format] ?? '–',
  },
  numbers('Latest version', 'version'),
  numbers('Schema id', 'id', (id) => id ?? '–'),
];

export function Subjects() {
  const subjects = useData('subjects', 15);
  const [filter, setFilter] = useState('');
  const empty = filter
    ? html`<${Empty} icon="search" title="No subject matches">Try a shorter filter.<//>`
    : html`<${Empty} icon="schemas" title="No schemas to show">
        A subject appears when a producer or <code>ringlog schema register</code> adds a schema.
        Subjects that you may not read are not listed.
      <//>`;
  return html`
    <${Heading} title="Schemas"
      note=${subjects.data ? plural(subjects.data.length, 'subject') : '\u00a0'} />
    <${Loaded} from=${subjects}>${(all) => html`
      <${Card} actions=${html`
        <${Search} label="Filter subjects" value=${filter} onInput=${setFilter} />`}>
        <${Table} label="Subjects" columns=${COLUMNS} empty=${empty}
          rows=${all.filter((subject) => matches(subject.name, filter))} />
      <//>`}
    <//>`;
}
