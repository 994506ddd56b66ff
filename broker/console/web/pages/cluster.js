// The cluster: its brokers, its controllers, its unhealthy partitions and its recent elections.

import { useData } from '../api.js';
import { atLeast, count, time } from '../format.js';
import { Badge, Card, Empty, Figures, Heading, Health, Loaded, Notice } from '../parts/basics.js';
import { prose, urgency, worstFirst } from '../parts/basics.js';
import { Table, numbers } from '../parts/table.js';
import { html } from '../preact.js';
import { link } from '../route.js';
import { Capacity } from './capacity.js';

const partitionColumn = {
  title: 'Partition',
  kind: 'name',
  by: (it) => `${it.topic}-${it.partition}`,
  show: ({ topic, partition }) =>
    html`<a href=${link('topics', topic, 'partitions')}>${topic}-${partition}</a>`,
};

function brokerState({ is_fenced: isDown, is_answering: isAnswering }) {
  if (isAnswering) return html`<${Badge} tone="good">Running<//>`;
  return html`<${Badge} tone="bad">${isDown ? 'Down' : 'No answer'}<//>`;
}

const brokerColumns = (nodeId) => [
  {
    title: 'Broker',
    show: ({ id }) => html`
      <a href=${link('cluster', id)}><strong>Broker ${id}</strong></a>
      ${id === nodeId && html`<span class="quiet"> (this node)</span>`}`,
  },
  { title: 'State', show: brokerState },
  { title: 'Address', kind: 'wide', show: (it) => html`<code>${it.address}</code>` },
  { title: 'Rack', show: (it) => it.rack ?? '–' },
  numbers('Leaders', 'leaders'),
  numbers('Replicas', 'replicas'),
];

function voterColumns({ leader, high_watermark: committed }) {
  function state({ id, is_reachable: isReachable }) {
    if (id === leader) return html`<${Badge} tone="good">Active<//>`;
    return isReachable ? html`<${Badge}>Standby<//>` : html`<${Badge} tone="bad">Unreachable<//>`;
  }
  const behind = (it) => count(Math.max(committed - Math.max(it.log_end_offset, 0), 0));
  return [
    { title: 'Controller', show: (it) => html`<strong>${it.id}</strong>` },
    { title: 'State', show: state },
    { title: 'Address', kind: 'wide', show: (it) => html`<code>${it.address ?? '–'}</code>` },
    { title: 'Records behind', kind: 'number', show: behind },
  ];
}

const UNHEALTHY_COLUMNS = [
  partitionColumn,
  {
    title: 'Health',
    by: (it) => -urgency(it.health),
    show: (it) => html`<${Health} of=${it.health} />`,
  },
  { title: 'Why, and what to do', kind: 'wide', show: (it) => prose(it.problem) },
];

function outcome({ from, to }) {
  if (to == null) return `Lost its leader, broker ${from}`;
  if (from == null) return `Has a leader again: broker ${to}`;
  return `Moved from broker ${from} to broker ${to}`;
}

const ELECTION_COLUMNS = [
  { title: 'Time', show: (it) => time(it.at_ms) },
  partitionColumn,
  { title: 'Leadership', kind: 'wide', show: outcome },
];

function Quorum({ quorum, is_quorum_hidden: isHidden }) {
  const absent = isHidden
    ? html`<${Empty} icon="lock" title="The quorum is hidden">
        It needs the right Describe on the cluster.
      <//>`
    : html`<${Empty} icon="warning" title="No controller is active">
        Start a majority of the controllers.
      <//>`;
  const note = quorum && `Epoch ${quorum.epoch}, ${count(quorum.high_watermark)} metadata records`;
  return html`
    <${Card} title="Controller quorum" note=${note}>
      ${quorum
        ? html`<${Table} label="Voters" columns=${voterColumns(quorum)} rows=${quorum.voters} />`
        : absent}
    <//>`;
}

function Details({ status, elections, nodeId }) {
  const { brokers, problems, warnings, quorum } = status;
  const unhealthy = status.unhealthy_partitions.toSorted(worstFirst);
  const running = brokers.filter((it) => it.is_answering).length;
  // The partitions of a silent broker look healthy until a controller has fenced it.
  const isCounted = brokers.every((it) => it.is_answering || it.is_fenced);
  const partial = unhealthy.length ? atLeast(count(unhealthy.length)) : 'Not known';
  return html`
    ${problems.length > 0 && html`
      <${Notice} tone="bad" title="The cluster needs attention" lines=${problems} />`}
    ${warnings.length > 0 && html`<${Notice} tone="warn" title="Warnings" lines=${warnings} />`}
    <${Figures} items=${[
      ['Brokers running', `${running} of ${brokers.length}`],
      ['Active controller', quorum ? `Node ${quorum.leader}` : '–'],
      ['Partitions', count(status.partitions)],
      ['Unhealthy partitions', isCounted ? count(unhealthy.length) : partial],
    ]} />
    ${unhealthy.length > 0 && html`
      <${Card} title="Unhealthy partitions">
        <${Table} label="Unhealthy partitions" columns=${UNHEALTHY_COLUMNS} rows=${unhealthy}
          pageSize=${10} />
      <//>`}
    <${Card} title="Brokers">
      <${Table} label="Brokers" columns=${brokerColumns(nodeId)} rows=${brokers} />
    <//>
    <${Capacity} />
    <${Quorum} ...${status} />
    <${Card} title="Recent elections" note="Changes of partition leaders that this node has seen">
      <${Table} label="Elections" columns=${ELECTION_COLUMNS} rows=${elections} pageSize=${10}
        empty=${html`<${Empty} icon="good" title="No leader has changed" />`} />
    <//>`;
}

export function Cluster({ nodeId }) {
  const cluster = useData('cluster', 5);
  return html`
    <${Heading} title="Cluster"
      note=${cluster.data ? `ID ${cluster.data.status.cluster_id}` : '\u00a0'} />
    <${Loaded} from=${cluster}>${(data) => html`<${Details} ...${data} nodeId=${nodeId} />`}<//>`;
}
