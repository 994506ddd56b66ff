// The dialog that resets a group's offsets. It shows what it will do first.

import { call } from '../api.js';
import { ZONE, count, plural, timeInput } from '../format.js';
import { Notice, toast } from '../parts/basics.js';
import { PreviewDialog } from '../parts/dialogs.js';
import { Field, useFields } from '../parts/forms.js';
import { Table, numbers } from '../parts/table.js';
import { html } from '../preact.js';

const TARGETS = {
  earliest: 'The earliest message',
  latest: 'The end',
  time: 'A time',
  offset: 'An offset',
  shift: 'Forwards or backwards',
};

const move = ({ committed, new_offset: offset }) => offset - (committed ?? offset);

const change = (it) => (it.committed == null ? '–' : (move(it) > 0 ? '+' : '') + count(move(it)));

const COLUMNS = [
  { title: 'Partition', kind: 'wide', show: (it) => `${it.topic}-${it.partition}` },
  numbers('Now', 'committed'),
  numbers('New', 'new_offset'),
  { title: 'Change', kind: 'number', show: change },
];

function effect({ partitions }) {
  const sum = (sign) => partitions.reduce((sum, it) => sum + Math.max(sign * move(it), 0), 0);
  return `The group will read ${plural(sum(-1), 'message')} again, and skip ${count(sum(1))}.`;
}

/** The partitions without a committed offset are missing from the sums of `effect`. */
function remarks({ partitions, without_offset: leftOut }) {
  const fresh = partitions.filter((it) => it.committed == null);
  return [
    fresh.length && `Besides, ${plural(fresh.length, 'partition')} will get a first offset.`,
    leftOut.length && `The reset leaves out ${plural(leftOut.length, 'partition')} without a ` +
      `committed offset, such as ${leftOut[0]}. Consumers begin there by their auto.offset.reset. ` +
      'Choose the topic to include them.',
  ].filter(Boolean);
}

const running = ({ members }) =>
  `Stop the group's ${plural(members, 'consumer')} first, and preview again.`;

const describe = (plan) => html`
  <p role="status"><strong>${effect(plan)}</strong></p>
  ${remarks(plan).length > 0 && html`<${Notice} tone="warn" lines=${remarks(plan)} />`}
  <div class="card">
    <${Table} label="Preview" columns=${COLUMNS} rows=${plan.partitions} pageSize=${100} />
  </div>
  ${plan.members > 0 && html`<${Notice} tone="warn" lines=${[running(plan)]} />`}`;

export function ResetDialog({ group, onDone }) {
  const { form, bound } = useFields({
    topic: '', kind: 'earliest', time: timeInput(Date.now() - 3600e3), offset: '0', shift: '-100',
  });
  const { topic, kind } = form;
  const number = kind === 'time' ? new Date(form.time).getTime() : Number(form[kind]);
  const wish = {
    name: group.name,
    topics: topic ? [{ topic, partitions: [] }] : [],
    target: kind in form ? { [kind]: number } : kind,
  };
  async function apply(plan) {
    await call('group/reset', plan);
    toast(`The offsets of ${group.name} were reset.`);
    onDone();
  }
  const topics = [...new Set(group.partitions.map((it) => it.topic))];
  return html`
    <${PreviewDialog} title="Reset offsets" action="Reset" wish=${wish}
      makePlan=${(wish) => call('group/plan', wish)} describe=${describe}
      isBlocked=${(plan) => plan.members > 0} apply=${apply}>
      <div class="fields">
        <${Field} label="Topic">
          <select ...${bound('topic')}>
            <option value="">All topics</option>
            ${topics.map((name) => html`<option value=${name}>${name}</option>`)}
          </select>
        <//>
        <${Field} label="Move to">
          <select ...${bound('kind')}>
            ${Object.entries(TARGETS).map(([id, text]) => html`
              <option value=${id}>${text}</option>`)}
          </select>
        <//>
      </div>
      ${kind === 'time' && html`
        <${Field} label="Time" hint="In ${ZONE}">
          <input type="datetime-local" step="1" required ...${bound('time')} />
        <//>`}
      ${kind === 'offset' && html`
        <${Field} label="Offset">
          <input type="number" min="0" required ...${bound('offset')} />
        <//>`}
      ${kind === 'shift' && html`
        <${Field} label="Messages" hint="A negative number moves backwards.">
          <input type="number" required ...${bound('shift')} />
        <//>`}
    <//>`;
}
