// The open transactions of all partitions. One that hangs can be aborted.

import { useData } from '../api.js';
import { time } from '../format.js';
import { useMarks } from '../marks.js';
import { Badge, Card, Empty, Heading, Loaded } from '../parts/basics.js';
import { ConfirmButton } from '../parts/dialogs.js';
import { Table, actions, numbers } from '../parts/table.js';
import { html } from '../preact.js';
import { link } from '../route.js';

const NOTE = 'Consumers with read_committed wait at the first offset of an open transaction.';

const columns = (reload) => [
  {
    title: 'Partition',
    kind: 'name',
    by: (it) => `${it.topic}-${it.partition}`,
    show: (it) => html`<a href=${link('topics', it.topic)}>${it.topic}-${it.partition}</a>`,
  },
  {
    title: 'State',
    show: ({ is_hanging: isHanging }) =>
      html`<${Badge} tone=${isHanging ? 'bad' : 'plain'}>${isHanging ? 'Hanging' : 'Open'}<//>`,
  },
  { title: 'Transactional id', kind: 'wide', show: (it) => it.transactional_id ?? '–' },
  numbers('Producer', 'producer_id', String),
  numbers('First offset', 'start_offset'),
  { title: 'Last message', by: (it) => it.last_timestamp, show: (it) => time(it.last_timestamp) },
  actions((it) => it.is_hanging && html`
    <${ConfirmButton} action="Abort" question="Abort this transaction?" path="transaction/abort"
      body=${it} onDone=${reload}>
      Its messages in ${it.topic}-${it.partition} will count as aborted, and consumers go on.
      ${' '}The broker refuses if a coordinator may still end the transaction.
    <//>`),
];

export function Transactions() {
  const open = useData('transactions', 15);
  const none = useMarks().length
    ? html`<${Empty} icon="warning" title="No open transaction is known" />`
    : html`<${Empty} icon="good" title="No transaction is open" />`;
  const hangingFirst = (a, b) => b.is_hanging - a.is_hanging;
  return html`
    <${Heading} title="Transactions" note=${NOTE} />
    <${Loaded} from=${open}>${(all) => html`
      <${Card}>
        <${Table} label="Open transactions" columns=${columns(open.reload)}
          rows=${all.toSorted(hangingFirst)}
          keyOf=${(it) => `${it.topic} ${it.partition} ${it.producer_id}`}
          empty=${none} />
      <//>`}
    <//>`;
}
