// The mirrors of other clusters, and how far each topic has come. `ringlog mirror` changes them.

import { useData } from '../api.js';
import { duration, plural } from '../format.js';
import { Badge, Card, Empty, Heading, Loaded, Meter, Notice, prose } from '../parts/basics.js';
import { Table, numbers } from '../parts/table.js';
import { html } from '../preact.js';
import { link } from '../route.js';

const NOTE = 'A mirror copies topics of another cluster, with the same offsets.';

const STATES = {
  promoted: ['plain', 'Promoted'],
  mirroring: ['good', 'Mirroring'],
  catching_up: ['warn', 'Catching up'],
  connecting: ['warn', 'Connecting'],
  paused: ['warn', 'Paused'],
  promoting: ['warn', 'Promoting'],
  stopped: ['bad', 'Stopped'],
};

const State = ({ of }) => html`<${Badge} tone=${STATES[of][0]}>${STATES[of][1]}<//>`;

function copied(topic) {
  if (topic.lag == null) return '–';
  const share = topic.lag === 0 ? 1 : topic.copied / (topic.copied + topic.lag);
  return html`<${Meter} share=${share} isAlarming=${topic.state === 'stopped'} />`;
}

const COLUMNS = [
  {
    title: 'Topic',
    kind: 'name',
    by: (topic) => topic.name,
    show: (topic) => html`<a href=${link('topics', topic.name)}>${topic.name}</a>`,
  },
  { title: 'State', by: (topic) => topic.state, show: ({ state }) => html`<${State} of=${state} />` },
  numbers('Partitions', 'partitions'),
  { title: 'Copied', kind: 'wide', show: copied },
  numbers('Lag', 'lag'),
  numbers('Behind', 'lag_ms', (ms) => (ms == null ? '–' : duration(ms))),
];

/** A promoted topic has no lag. */
const row = (topic) => (topic.state === 'promoted' ? { ...topic, lag: null, lag_ms: null } : topic);

function Mirror({ mirror }) {
  const { name, definition, groups } = mirror;
  const notice = (tone, title, lines) =>
    lines.length > 0 && html`<${Notice} tone=${tone} title=${title} lines=${lines} />`;
  const note = `Topics ${definition.topics} and ${plural(groups, 'group')} from ${definition.source}`;
  return html`
    ${notice('bad', `The mirror ${name} has stopped`, mirror.problems)}
    ${notice('warn', `The promotion of ${name} waits`, mirror.waits_for)}
    ${notice('warn', `The mirror ${name} leaves something out`, mirror.warnings)}
    <${Card} title=${name} note=${note} actions=${html`<${State} of=${mirror.state} />`}>
      <${Table} label=${`Topics of ${name}`} columns=${COLUMNS} rows=${mirror.topics.map(row)}
        empty=${html`<${Empty} title="No topic matches yet" />`} />
    <//>`;
}

const NoMirror = () => html`
  <${Card}>
    <${Empty} title="This cluster mirrors no other">
      ${prose('`ringlog mirror create` begins a copy of a Kafka cluster.')}
    <//>
  <//>`;

export function Mirrors() {
  const mirrors = useData('mirrors', 2);
  const cards = (all) => all.map((mirror) => html`<${Mirror} key=${mirror.name} mirror=${mirror} />`);
  return html`
    <${Heading} title="Mirrors" note=${NOTE} />
    <${Loaded} from=${mirrors}>${(all) => (all.length ? cards(all) : html`<${NoMirror} />`)}<//>`;
}
