// The dialog that produces one message.

import { call } from '../api.js';
import { Check, toast } from '../parts/basics.js';
import { Dependents, Dialog } from '../parts/dialogs.js';
import { Field, optionalNumber, pairs } from '../parts/forms.js';
import { html, useState } from '../preact.js';

const ENCODING = 'If the topic has a schema, write JSON. It is encoded with the latest version.';

export function ProduceDialog({ topic, onDone }) {
  const [isTombstone, setTombstone] = useState(false);
  const [isRaw, setRaw] = useState(false);
  async function produce({ key, value, partition, headers }) {
    const written = await call('produce', {
      topic: topic.name,
      partition: optionalNumber(partition),
      key: key || null,
      value: isTombstone ? null : value,
      headers: pairs(headers),
      is_raw: isRaw,
    });
    toast(`The message is in partition ${written.partition} at offset ${written.offset}.`);
    onDone();
  }
  return html`
    <${Dialog} title="Produce a message" action="Produce" onSubmit=${produce} ignoresEnter>
      <${Dependents} of=${topic} />
      <div class="fields">
        <${Field} label="Key"><input name="key" placeholder="None" autocomplete="off" /><//>
        <${Field} label="Partition">
          <input name="partition" type="number" min="0" max=${topic.partitions.length - 1}
            placeholder="By the key" />
        <//>
      </div>
      <${Field} label="Value" hint=${ENCODING}>
        <textarea name="value" rows="6" disabled=${isTombstone} />
      <//>
      <${Check} label="Send null (a tombstone)" value=${isTombstone} onChange=${setTombstone} />
      <${Check} label="Send plain text, even if the topic has a schema" value=${isRaw}
        onChange=${setRaw} />
      <${Field} label="Headers" hint="Optional. One name=value on each line.">
        <textarea name="headers" rows="2" />
      <//>
    <//>`;
}
