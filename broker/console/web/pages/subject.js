// One subject: a version of it, or the difference between two versions. The address ends with the
// version, as in `/3`, or with both, as in `/1..3`.

import { query, useData } from '../api.js';
import { plural } from '../format.js';
import { Badge, Card, Choice, Figures, Heading, Loaded } from '../parts/basics.js';
import { Difference } from '../parts/difference.js';
import { formatted } from '../parts/payload.js';
import { Table } from '../parts/table.js';
import { html } from '../preact.js';
import { go, link } from '../route.js';
import { FORMATS } from './subjects.js';

const VIEWS = { schema: 'Schema', compare: 'Compare' };

const REFERENCE_COLUMNS = [
  { title: 'Name', kind: 'wide', show: (it) => html`<code>${it.name}</code>` },
  {
    title: 'Subject',
    kind: 'name',
    show: (it) => html`<a href=${link('schemas', it.subject, it.version)}>${it.subject}</a>`,
  },
  { title: 'Version', kind: 'number', show: (it) => it.version },
];

const useVersion = (name, version) => useData(query('subject/version', { name, version }));

function Version({ name, version }) {
  const loaded = useVersion(name, version);
  return html`
    <${Loaded} from=${loaded}>${({ id, guid, schema, schemaType = 'AVRO', references }) => html`
      <${Figures}
        items=${[['Version', version], ['Schema id', id], ['Format', FORMATS[schemaType]]]} />
      ${references && html`
        <${Card} title="References">
          <${Table} label="References" columns=${REFERENCE_COLUMNS} rows=${references} />
        <//>`}
      <${Card} title="Definition" note="GUID ${guid}">
        <pre class="schema">${formatted(schema)}</pre>
      <//>`}
    <//>`;
}

/** Two versions may differ only in their references or metadata, so these get lines too. */
const linesOf = ({ schema, references = [], metadata }) => [
  ...references.map((it) => `// ${it.name} is version ${it.version} of ${it.subject}`),
  ...(metadata ? [`// metadata: ${JSON.stringify(metadata)}`] : []),
  ...formatted(schema, (_kind, text) => text).join('').trimEnd().split('\n'),
];

function Comparison({ name, base, version }) {
  const before = useVersion(name, base);
  const after = useVersion(name, version);
  return html`
    <${Loaded} from=${before.data ? after : before}>${() => html`
      <${Difference} title="From version ${base} to version ${version}"
        before=${linesOf(before.data)} after=${linesOf(after.data)} />`}
    <//>`;
}

const VersionSelect = ({ label, versions, value, onChange }) => html`
  <select aria-label=${label} value=${value} onChange=${(event) => onChange(event.target.value)}>
    ${versions.toReversed().map(({ version, deleted }) => html`
      <option value=${version}>${label} ${version}${deleted ? ' (deleted)' : ''}</option>`)}
  </select>`;

export function Subject({ name, tab }) {
  const subject = useData(query('subject', { name }));
  if (!subject.data) {
    return html`<${Heading} title=${name} above="Schemas" /><${Loaded} from=${subject} />`;
  }
  const { versions, level } = subject.data;
  const live = versions.filter((it) => !it.deleted);
  const latest = live.at(-1) ?? versions.at(-1);
  const [version, base] = tab ? tab.split('..').map(Number).reverse() : [latest.version];
  const isDeleted = versions.some((it) => it.version === version && it.deleted);
  const show = (...numbers) => go('schemas', name, numbers.filter(Boolean).join('..'));
  function choose(view) {
    const earlier = versions.findLast((it) => it.version < version);
    if (view === 'schema') show(version);
    else if (earlier) show(earlier.version, version);
    else show(version, versions[1].version);
  }
  return html`
    <${Heading} title=${name} above="Schemas"
      badge=${isDeleted && html`<${Badge} tone="warn">Version ${version} is deleted<//>`}
      note="${plural(live.length, 'version')} · compatibility ${level}">
      ${base > 0 && html`
        <${VersionSelect} label="From version" versions=${versions} value=${base}
          onChange=${(chosen) => show(chosen, version)} />`}
      <${VersionSelect} label=${base ? 'To version' : 'Version'} versions=${versions}
        value=${version} onChange=${(chosen) => show(base, chosen)} />
      ${versions.length > 1 && html`
        <${Choice} label="View" options=${VIEWS} value=${base ? 'compare' : 'schema'}
          onChange=${choose} />`}
    <//>
    <${base ? Comparison : Version} key="${base}..${version}"
      name=${name} base=${base} version=${version} />`;
}
