// Deletes the oldest messages of a topic, after a preview of what will be lost.

import { call } from '../api.js';
import { plural, timeInput } from '../format.js';
import { Choice, Notice, toast } from '../parts/basics.js';
import { Dialog, Field } from '../parts/forms.js';
import { html, useState } from '../preact.js';

const MODES = { time: 'Before a time', offset: 'Before an offset', all: 'All' };

const extent = (plan) => {
  const offsets = plan.reduce((sum, it) => sum + it.before - it.start, 0);
  return `${plural(offsets, 'offset')} in ${plural(plan.length, 'partition')}`;
};

export function TrimDialog({ topic: { name, partitions }, onDone, onClose }) {
  const [mode, setMode] = useState('time');
  const [plan, setPlan] = useState();
  async function preview({ at, offset, partition }) {
    const limits = { time: { time: new Date(at).getTime() }, offset: { offset: Number(offset) } };
    const chosen = partition === '' ? [] : [Number(partition)];
    const wish = { name, partitions: chosen, first_kept: limits[mode] ?? 'end' };
    const found = await call('topic/plan-trim', wish);
    if (!found.length) throw new Error('No message is that old.');
    setPlan(found);
    return Dialog.STAY;
  }
  async function remove() {
    await call('topic/trim', { name, plan });
    toast(`Deleted ${extent(plan)}.`);
    onDone();
  }
  const form = html`
    <${Choice} label="Which messages" options=${MODES} value=${mode} onChange=${setMode} />
    ${mode === 'time' && html`
      <${Field} label="Delete the messages before">
        <input name="at" type="datetime-local" step="1" required
          defaultValue=${timeInput(Date.now() - 86400e3)} />
      <//>`}
    ${mode === 'offset' && html`
      <${Field} label="The first offset to keep">
        <input name="offset" type="number" min="0" required />
      <//>`}
    <${Field} label="Partition">
      <input name="partition" type="number" min="0" max=${partitions.length - 1}
        placeholder="All partitions" />
    <//>`;
  const warning = plan && html`
    <${Notice} tone="warn" lines=${[`This deletes ${extent(plan)}, and cannot be undone.`]} />`;
  return html`
    <${Dialog} title="Delete records of ${name}" action=${plan ? 'Delete' : 'Preview'}
      isDangerous=${plan} onSubmit=${plan ? remove : preview} onClose=${onClose}>
      ${warning ?? form}
    <//>`;
}
