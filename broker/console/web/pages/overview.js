// The overview: what is wrong, the rates of the cluster and its brokers, and this node's details.

import { query, useData } from '../api.js';
import * as format from '../format.js';
import { useMarks } from '../marks.js';
import { Card, Choice, Empty, Figures, Heading, Loaded, Meter, Notice } from '../parts/basics.js';
import { Chart, Histogram } from '../parts/chart.js';
import { Table, numbers } from '../parts/table.js';
import { html, useEffect, useState } from '../preact.js';
import { link } from '../route.js';

const SPANS = { 5: '5 min', 15: '15 min', 60: '1 hour' };
const KINDS = { produce: 'Produce', fetch: 'Fetch', disk: 'Disk' };
const MEANINGS = {
  produce: ['request', 'From reading a request to answering it'],
  fetch: ['request', 'Includes the time that consumers wait for messages'],
  disk: ['write', 'From submitting a write to its completion'],
};

const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);

/** The cluster's lines, and those of this node that are not among them yet. */
function merged(own = [], ofCluster = []) {
  return [...own.filter((line) => !ofCluster.some((it) => it.endsWith(line))), ...ofCluster];
}

function Warnings({ health, cluster }) {
  const lines = merged(health?.warnings, cluster?.warnings);
  return lines.length ? html`<${Notice} tone="warn" title="Warnings" lines=${lines} />` : null;
}

function Problems({ health, cluster }) {
  const isUncertain = useMarks().length > 0;
  const lines = merged(health?.reasons, cluster?.problems);
  if (lines.length) {
    return html`<${Notice} tone="bad" title="Something needs your attention" lines=${lines} />`;
  }
  if (isUncertain) return null;
  const brokers = cluster && `${format.plural(cluster.brokers.length, 'broker')} running`;
  const title = cluster
    ? `Everything works: ${brokers}, ${format.plural(cluster.partitions, 'partition')} in sync.`
    : 'This node works.';
  return html`<${Notice} tone="good" title=${title} />`;
}

/** A broker that is starting or fenced answers no Kafka request, but /health says why. */
function Diagnosis({ error }) {
  const [health, setHealth] = useState();
  useEffect(() => {
    fetch('health').then((response) => response.json()).then(setHealth, () => setHealth());
  }, [error]);
  return health?.reasons ? html`<${Problems} health=${health} />` : null;
}

function Latency({ history }) {
  const [kind, setKind] = useState('produce');
  const { p50, p99, p999, counts } = history[kind];
  const [noun, meaning] = MEANINGS[kind];
  const series = [
    { label: 'Median', values: p50 },
    { label: 'p99', values: p99 },
    { label: 'p99.9', values: p999 },
  ];
  const choice = html`
    <${Choice} label="Latency of" options=${KINDS} value=${kind} onChange=${setKind} />`;
  return html`
    <div class="pair">
      <${Card} title="Latency" note=${meaning} actions=${choice}>
        <${Chart} label="${KINDS[kind]} latency over time" times=${history.at_ms} series=${series}
          format=${format.micros} />
      <//>
      <${Card} title="${KINDS[kind]} latency distribution"
        note="${format.plural(sum(counts), noun)} in this period">
        ${sum(counts)
          ? html`<${Histogram} label="Histogram" counts=${counts} bounds=${history.bounds} />`
          : html`<${Empty} title="No ${noun}s yet">The histogram fills as clients work.<//>`}
      <//>
    </div>`;
}

const SHARD_COLUMNS = [
  { title: 'Shard', show: (shard) => shard.index },
  {
    title: 'Load of its core',
    kind: 'wide',
    by: (shard) => shard.cpu,
    show: ({ cpu }) => html`<${Meter} share=${cpu} isAlarming=${cpu > 0.9} />`,
  },
  numbers('Messages/s', 'messages_in', format.compact),
  numbers('Connections', 'connections'),
  numbers('Memory', 'memory_used', format.bytes),
  {
    title: 'Busiest partitions',
    show: ({ busiest }) => busiest.map(({ name, share }) => html`
      <div>${name} <span class="quiet">${Math.round(100 * share)} %</span></div>`),
  },
];

function Disk({ path, free, total }) {
  const full = 1 - free / total;
  return html`
    <p>${path} <span class="quiet">${format.bytes(free)} free</span></p>
    <${Meter} share=${full} isAlarming=${full > 0.9} />`;
}

function Resources({ disks, resident_bytes: resident, history: { shards } }) {
  const used = sum(shards.map((shard) => shard.memory_used));
  const budget = sum(shards.map((shard) => shard.memory_budget));
  return html`
    <${Card} title="Disk and memory">
      <div class="resources">
        ${disks.map((disk) => html`<${Disk} ...${disk} />`)}
        ${budget > 0 && html`
          <p>
            Records in memory
            <span class="quiet">${format.bytes(used)} of ${format.bytes(budget)}</span>
          </p>
          <${Meter} share=${used / budget} />`}
        <small class="quiet">
          The process uses ${format.bytes(resident)}. Recent records fill the memory as a cache.
        </small>
      </div>
    <//>
    <${Card} title="Shards" note="Each is a thread with its own partitions and connections">
      <${Table} label="Shards" columns=${SHARD_COLUMNS} pageSize=${16}
        rows=${shards.map((shard, index) => ({ ...shard, index }))}
        empty=${html`<${Empty} title="Measuring">The first figures take a few seconds.<//>`} />
    <//>`;
}

const ofLoad = (title, field, show) => ({
  title,
  kind: 'number',
  by: ({ load }) => load?.[field] ?? -1,
  show: ({ load }) => (load ? show(load[field]) : '–'),
});

const BROKER_COLUMNS = [
  {
    title: 'Broker',
    show: ({ id }) => html`<a href=${link('cluster', id)}><strong>Broker ${id}</strong></a>`,
  },
  {
    title: 'Its busiest shard',
    kind: 'wide',
    by: ({ load }) => load?.busiest_shard_percent ?? -1,
    show: ({ load, is_fenced: isDown }) => {
      if (!load) return html`<span class="quiet">${isDown ? 'Down' : 'Not known'}</span>`;
      const share = load.busiest_shard_percent / 100;
      return html`<${Meter} share=${share} isAlarming=${share > 0.9} />`;
    },
  },
  ofLoad('Messages/s', 'messages_in', format.compact),
  ofLoad('In', 'bytes_in', format.bytesPerSecond),
  ofLoad('Out', 'bytes_out', format.bytesPerSecond),
  numbers('Leaders', 'leaders'),
];

function ClusterTraffic({ brokers }) {
  const loads = brokers.map((broker) => broker.load).filter(Boolean);
  const total = (field) => sum(loads.map((load) => load[field]));
  const unfenced = brokers.filter((broker) => !broker.is_fenced).length;
  const running = brokers.filter((broker) => broker.is_answering).length;
  const note = loads.length < unfenced
    ? `The sums have only the ${loads.length} of ${unfenced} brokers that tell their rates`
    : 'In the last 10 seconds';
  return html`
    <${Figures} items=${[
      ['Messages per second', format.compact(total('messages_in'))],
      ['Bytes in', format.bytesPerSecond(total('bytes_in'))],
      ['Bytes out', format.bytesPerSecond(total('bytes_out'))],
      ['Brokers running', `${running} of ${brokers.length}`],
    ]} />
    <${Card} title="Brokers" note=${note}>
      <${Table} label="Brokers" columns=${BROKER_COLUMNS} rows=${brokers} pageSize=${12} />
    <//>`;
}

function Traffic({ history }) {
  const times = history.at_ms;
  const messages = [{ label: 'Produced', values: history.messages_in, isFilled: true }];
  const bytes = [
    { label: 'In', values: history.bytes_in, isFilled: true },
    { label: 'Out', values: history.bytes_out, isFilled: true },
  ];
  return html`
    <${Figures} items=${[
      ['Messages per second', format.compact(history.messages_in.at(-1))],
      ['Bytes in', format.bytesPerSecond(history.bytes_in.at(-1))],
      ['Bytes out', format.bytesPerSecond(history.bytes_out.at(-1))],
      ['Produce latency, p99', format.micros(history.produce.p99.at(-1))],
    ]} />
    <div class="pair">
      <${Card} title="Messages per second">
        <${Chart} label="Messages per second over time" times=${times} series=${messages}
          format=${format.compact} />
      <//>
      <${Card} title="Throughput">
        <${Chart} label="Bytes per second over time" times=${times} series=${bytes}
          format=${format.bytesPerSecond} isWhole />
      <//>
    </div>`;
}

export function Overview({ nodeId }) {
  const [minutes, setMinutes] = useState('60');
  const overview = useData(query('overview', { minutes }), 5);
  const cluster = useData('cluster', 10).data?.status;
  const { data, error } = overview;
  const age = data ? `Running for ${format.duration(data.now_ms - data.started_ms)}` : '';
  const period = html`
    <${Choice} label="Period" options=${SPANS} value=${minutes} onChange=${setMinutes} />`;
  // Until the cluster has answered, the rates below must not pass for the cluster's.
  const isAlone = cluster?.brokers.length === 1;
  return html`
    <${Heading} title="Overview" note=${isAlone ? `Node ${nodeId}. ${age}` : 'The whole cluster'}>
      ${isAlone && period}
    <//>
    ${error?.status === 503 && html`<${Diagnosis} error=${error} />`}
    <${Loaded} from=${overview}>${(data) => html`
      ${!error && html`<${Problems} health=${data.health} cluster=${cluster} />`}
      ${!error && html`<${Warnings} health=${data.health} cluster=${cluster} />`}
      ${!isAlone && html`
        ${cluster && html`<${ClusterTraffic} brokers=${cluster.brokers} />`}
        <div class="heading section">
          <div><h2>Only node ${nodeId}</h2><span class="quiet">${age}</span></div>
          ${period}
        </div>`}
      <${Traffic} history=${data.history} />
      <${Latency} history=${data.history} />
      <${Resources} ...${data} />`}
    <//>`;
}
