// Deletes the oldest messages of a topic, after a preview of what will be lost.

import { call } from '../api.js';
import { ZONE, plural, timeInput } from '../format.js';
import { Choice, Notice, toast } from '../parts/basics.js';
import { Dependents, PreviewDialog } from '../parts/dialogs.js';
import { Field, useFields } from '../parts/forms.js';
import { html } from '../preact.js';

const MODES = { time: 'Before a time', offset: 'Before an offset', all: 'All' };

const extent = (plan) => {
  const offsets = plan.reduce((sum, it) => sum + it.before - it.start, 0);
  return `${plural(offsets, 'offset')} in ${plural(plan.length, 'partition')}`;
};

const describe = ({ plan, remarks }) => html`
  <${Notice} tone="warn" role="status"
    lines=${[`This deletes ${extent(plan)}, and cannot be undone.`, ...remarks]} />`;

async function makePlan(wish) {
  const preview = await call('topic/plan-trim', wish);
  if (!preview.plan.length) throw new Error('No partition begins with a message that is that old.');
  return preview;
}

export function TrimDialog({ topic, onDone }) {
  const { name, id, partitions } = topic;
  const { form: { mode, at, offset, partition }, set, bound } = useFields({
    mode: 'time', at: timeInput(Date.now() - 86400e3), offset: '', partition: '',
  });
  const limits = { time: { time: new Date(at).getTime() }, offset: { offset: Number(offset) } };
  const chosen = partition === '' ? [] : [Number(partition)];
  const wish = { name, partitions: chosen, first_kept: limits[mode] ?? 'end' };
  async function remove({ plan }) {
    await call('topic/trim', { name, id, plan });
    toast(`Deleted ${extent(plan)}.`);
    onDone();
  }
  return html`
    <${PreviewDialog} title="Delete records of ${name}" action="Delete" wish=${wish}
      makePlan=${makePlan} describe=${describe} apply=${remove}>
      <${Dependents} of=${topic} />
      <${Choice} label="Which messages" options=${MODES} value=${mode}
        onChange=${(mode) => set('mode', mode)} />
      ${mode === 'time' && html`
        <${Field} label="Delete the messages before" hint="In ${ZONE}">
          <input type="datetime-local" step="1" required ...${bound('at')} />
        <//>`}
      ${mode === 'offset' && html`
        <${Field} label="The first offset to keep">
          <input type="number" min="0" required ...${bound('offset')} />
        <//>`}
      <${Field} label="Partition">
        <input type="number" min="0" max=${partitions.length - 1} placeholder="All partitions"
          ...${bound('partition')} />
      <//>
    <//>`;
}
