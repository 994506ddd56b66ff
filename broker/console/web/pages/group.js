// One group: its lag over time, its partitions and its members.

import { query, useData } from '../api.js';
import { compact, count, lag } from '../format.js';
import { Card, Empty, Figures, Heading, Loaded, Notice } from '../parts/basics.js';
import { Chart } from '../parts/chart.js';
import { DeleteDialog, DialogButton } from '../parts/dialogs.js';
import { Table, numbers } from '../parts/table.js';
import { html, useMemo, useRef } from '../preact.js';
import { link } from '../route.js';
import { State } from './groups.js';
import { ResetDialog } from './reset.js';

/** The most readings of the lag that are kept: 10 minutes, at one in 2 seconds. */
const READINGS_MAX = 300;
const SPARK_READINGS = 60;

const idOf = ({ topic, partition }) => `${topic}-${partition}`;

/** Collects the total lag, and the lag of each partition, for as long as the page is open. */
function useLagHistory(group) {
  const last = useRef({ times: [], total: [], lags: new Map() });
  return useMemo(() => {
    const { times, total, lags } = last.current;
    const add = (values = [], value, most = READINGS_MAX) => [...values, value].slice(-most);
    const ofPartition = (it) => [idOf(it), add(lags.get(idOf(it)), it.lag, SPARK_READINGS)];
    last.current = {
      times: add(times, Date.now()),
      total: add(total, group.lag),
      lags: new Map(group.partitions.map(ofPartition)),
    };
    return last.current;
  }, [group]);
}

function Spark({ values: all }) {
  const values = all.filter((value) => value != null);
  const most = Math.max(...values, 1);
  const point = (value, at) => `${(at * 120) / (values.length - 1)},${20 - (value / most) * 18}`;
  return html`
    <svg class="spark" viewBox="0 0 120 22" role="img"
      aria-label="From ${count(values[0])} to ${count(values.at(-1))}">
      ${values.length > 1 && html`<polyline points=${values.map(point).join(' ')} />`}
    </svg>`;
}

/** The members of a share group read a partition together, so they are only counted. */
function readersColumn({ kind, members }) {
  if (kind !== 'share') {
    const clients = new Map(members.map((it) => [it.id, it.client_id]));
    return { title: 'Consumer', kind: 'wide', show: (it) => clients.get(it.member) ?? '–' };
  }
  const readers = ({ topic, partition }) => members.filter(
    ({ assignment }) => Object.hasOwn(assignment, topic) && assignment[topic].includes(partition));
  return { title: 'Consumers', kind: 'number', show: (it) => count(readers(it).length) };
}

const partitionColumns = (group, lags) => [
  {
    title: 'Topic',
    kind: 'name',
    by: (it) => it.topic,
    show: ({ topic }) => html`<a href=${link('topics', topic)}>${topic}</a>`,
  },
  numbers('Partition', 'partition', String),
  readersColumn(group),
  numbers(group.kind === 'share' ? 'Start offset' : 'Committed', 'committed'),
  numbers('End offset', 'end_offset'),
  numbers('Lag', 'lag'),
  { title: 'Lag over time', show: (it) => html`<${Spark} values=${lags.get(idOf(it))} />` },
];

const TASKS_SHOWN_MAX = 12;

/** Kafka Streams names a task by its subtopology and its partition, as in 0_3. */
const tasksColumn = (title, role) => ({
  title,
  show({ tasks }) {
    const all = Object.entries(tasks[role])
      .flatMap(([id, indexes]) => indexes.map((index) => `${id}_${index}`));
    const more = all.length > TASKS_SHOWN_MAX ? ` and ${all.length - TASKS_SHOWN_MAX} more` : '';
    return all.slice(0, TASKS_SHOWN_MAX).join(', ') + more || '–';
  },
});

const TASK_COLUMNS = [
  tasksColumn('Active tasks', 'active'),
  tasksColumn('Standby tasks', 'standby'),
  tasksColumn('Warm-up tasks', 'warmup'),
];

const MEMBER_COLUMNS = [
  {
    title: 'Client',
    kind: 'wide',
    by: (it) => it.client_id,
    show: (it) => html`
      <strong>${it.client_id}</strong><p class="why">${it.instance_id ?? it.id}</p>`,
  },
  { title: 'Host', by: (it) => it.host, show: (it) => it.host.replace(/^\//, '') },
  {
    title: 'Partitions',
    kind: 'number',
    show: (it) => count(Object.values(it.assignment).flat().length),
  },
];

const CAUSES_SHOWN_MAX = 10;

function Causes({ causes }) {
  const lines = causes.slice(0, CAUSES_SHOWN_MAX).map((cause) => cause.text);
  if (causes.length > CAUSES_SHOWN_MAX) {
    lines.push(`\`ringlog group describe\` shows all ${count(causes.length)} causes.`);
  }
  return html`<${Notice} tone="warn" title="What holds this group back" lines=${lines} />`;
}

function Details({ group }) {
  const { times, total, lags } = useLagHistory(group);
  const memberColumns = [...MEMBER_COLUMNS, ...group.kind === 'streams' ? TASK_COLUMNS : []];
  const done = group.kind === 'share' ? 'acknowledged' : 'committed';
  const series = [{ label: 'All partitions', values: total, isFilled: true }];
  return html`
    ${group.problem && html`<${Notice} tone="warn" lines=${[group.problem]} />`}
    ${group.lag_causes && html`<${Causes} causes=${group.lag_causes} />`}
    <${Figures} items=${[
      ['Lag', lag(group)],
      ['Members', count(group.members.length)],
      ['Protocol', group.kind, group.assignor],
      ['Coordinator', `Broker ${group.coordinator}`],
    ]} />
    <${Card} title="Lag" note="Messages that are not ${done} yet, since you opened this page">
      <${Chart} label="Lag over time" times=${times} series=${series} format=${compact} isWhole />
    <//>
    <${Card} title="Partitions">
      <${Table} label="Partitions" columns=${partitionColumns(group, lags)}
        rows=${group.partitions}
        pageSize=${25} empty=${html`<${Empty} title="The group has no offsets yet" />`} />
    <//>
    <${Card} title="Members">
      <${Table} label="Members" columns=${memberColumns} rows=${group.members} pageSize=${25}
        empty=${html`<${Empty} icon="groups" title="No consumer is running">
          The group keeps its offsets, and you can reset them now.
        <//>`} />
    <//>`;
}

export function Group({ name }) {
  const group = useData(query('group', { name }), 2);
  const remove = html`
    <${DeleteDialog} kind="group" subject=${{ name }}>
      The group's offsets are deleted. This cannot be undone.
    <//>`;
  const reset = html`<${ResetDialog} group=${group.data} onDone=${group.reload} />`;
  return html`
    <${Heading} above="Groups" title=${name}
      badge=${group.data && html`<${State} of=${group.data.state} />`}>
      ${group.data && html`
        <${DialogButton} dialog=${remove}>Delete<//>
        <${DialogButton} kind="primary" dialog=${reset}>Reset offsets<//>`}
    <//>
    <${Loaded} from=${group}>${(data) => html`<${Details} group=${data} />`}<//>`;
}
