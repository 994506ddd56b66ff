// Who may do what: the users, the ACLs and the quotas.

import { call, useData } from '../api.js';
import { bytesPerSecond, count } from '../format.js';
import { Badge, Card, Empty, Heading, Loaded, Search, Tabs } from '../parts/basics.js';
import { Notice, matches, tabOf } from '../parts/basics.js';
import { ConfirmButton, Dialog, DialogButton } from '../parts/dialogs.js';
import { Field, Select } from '../parts/forms.js';
import { Table, actions } from '../parts/table.js';
import { html, useState } from '../preact.js';

const TABS = { users: 'Users', acls: 'ACLs', quotas: 'Quotas' };
const RESOURCES = ['Topic', 'Group', 'Cluster', 'TransactionalId', 'DelegationToken', 'User'];
const OPERATIONS = ['Read', 'Write', 'Describe', 'Create', 'Delete', 'Alter', 'DescribeConfigs',
  'AlterConfigs', 'ClusterAction', 'IdempotentWrite', 'CreateTokens', 'DescribeTokens', 'All'];
const QUOTAS = ['producer_byte_rate', 'consumer_byte_rate', 'request_percentage',
  'controller_mutation_rate', 'connection_creation_rate'];
const ENTITIES = { user: 'User', 'client-id': 'Client id', ip: 'Address' };
/** Stands for each user, client id or address that has no quota of its own. */
const DEFAULT = '(default)';

const text = (title, name, kind) => ({ title, kind, by: (it) => it[name], show: (it) => it[name] });

const Input = ({ label, hint, ...input }) => html`
  <${Field} label=${label} hint=${hint}><input autocomplete="off" ...${input} /><//>`;

function UserDialog({ name, onDone }) {
  const save = (form) => call('user/save', { name, ...form, is_new: !name }).then(onDone);
  return html`
    <${Dialog} title=${name ? `New password for ${name}` : 'Add a user'} action="Save"
      onSubmit=${save}>
      ${!name && html`<${Input} label="Name" name="name" required />`}
      <${Input} label="Password" name="password" type="password" autocomplete="new-password"
        required />
    <//>`;
}

const userColumns = (reload) => [
  text('User', 'name', 'name'),
  { title: 'Mechanisms', kind: 'wide', show: (it) => it.mechanisms.join(', ') },
  actions(({ name }) => html`
    <${DialogButton} dialog=${html`<${UserDialog} name=${name} onDone=${reload} />`}>
      Change password
    <//>
    <${ConfirmButton} action="Delete" question="Delete ${name}?" path="user/delete"
      body=${{ name }} onDone=${reload}>
      The user cannot log in again. Its open connections and its ACLs stay.
    <//>`),
];

const CLOSES_CONSOLE = 'With logins and `--console auto`, an ACL with a host closes the console ' +
  'for everybody, because its users would come from the broker\'s own address. It opens again ' +
  'after `ringlog acl delete`.';

function AclDialog({ onDone }) {
  const [host, setHost] = useState('*');
  const add = (acl) => call('acl/add', acl).then(onDone);
  return html`
    <${Dialog} title="Add an ACL" action="Add" onSubmit=${add}>
      <${Input} label="Principal" name="principal" placeholder="User:alice" required />
      <${Select} label="Permission" name="permission" options=${['allow', 'deny']} />
      <${Select} label="Operation" name="operation" options=${OPERATIONS} />
      <${Select} label="Resource" name="resource" options=${RESOURCES} />
      <${Input} label="Name" name="name" required
        hint="* stands for all. The cluster's name is kafka-cluster." />
      <${Select} label="Pattern" name="pattern" options=${['literal', 'prefixed']} />
      <${Input} label="Host" name="host" value=${host} required
        onInput=${(event) => setHost(event.target.value)} />
      ${host !== '*' && html`
        <${Notice} tone="warn" lines=${[CLOSES_CONSOLE]} />
        <label class="check"><input type="checkbox" required />Add it all the same</label>`}
    <//>`;
}

const aclColumns = (reload) => [
  text('Principal', 'principal', 'name'),
  {
    title: 'Permission',
    show: (it) => html`
      <${Badge} tone=${it.permission === 'allow' ? 'good' : 'bad'}>${it.permission}<//>`,
  },
  text('Operation', 'operation'),
  text('Resource', 'resource'),
  text('Name', 'name', 'wide'),
  text('Pattern', 'pattern'),
  text('Host', 'host'),
  actions((it) => html`
    <${ConfirmButton} action="Delete" question="Delete this ACL?" path="acl/delete" body=${it}
      onDone=${reload}>
      ${`It ${it.permission === 'allow' ? 'allows' : 'denies'} ${it.operation} on ${it.resource} `}
      ${`${it.name} (${it.pattern}) to ${it.principal}, from the host ${it.host}.`}
    <//>`),
];

function QuotaDialog({ onDone }) {
  function save(form) {
    const given = Object.keys(ENTITIES).filter((kind) => form[kind] !== '');
    const parts = given.map((kind) => [kind, form[kind] === DEFAULT ? null : form[kind]]);
    const quota = { entity: Object.fromEntries(parts), name: form.name, value: Number(form.value) };
    return call('quota/change', quota).then(onDone);
  }
  return html`
    <${Dialog} title="Set a quota" action="Save" onSubmit=${save}>
      <p>Name a user, a client id, both, or an address. Write ${DEFAULT} for all others.</p>
      ${Object.entries(ENTITIES).map(([id, label]) => html`<${Input} label=${label} name=${id} />`)}
      <${Select} label="Quota" name="name" options=${QUOTAS} />
      <${Input} label="Value" name="value" type="number" min="0" step="any" required
        hint="Byte rates are in bytes per second, on each broker." />
    <//>`;
}

const clients = ({ entity }) =>
  Object.entries(entity).map(([kind, name]) => `the ${kind} ${name ?? DEFAULT}`).join(' and ');

const quotaColumns = (reload) => [
  ...Object.entries(ENTITIES).map(([kind, title]) =>
    ({ title, show: ({ entity }) => (kind in entity ? entity[kind] ?? DEFAULT : '–') })),
  text('Quota', 'name', 'wide'),
  {
    title: 'Value',
    kind: 'number',
    show: (it) => (it.name.endsWith('byte_rate') ? bytesPerSecond : count)(it.value),
  },
  actions((it) => html`
    <${ConfirmButton} action="Remove" question="Remove this quota?" path="quota/change"
      body=${{ ...it, value: null }} onDone=${reload}>
      ${`It is the ${it.name} of ${clients(it)}. `}
      These clients get the next matching quota, or none.
    <//>`),
];

const LISTS = {
  users: { columns: userColumns, Adding: UserDialog, add: 'Add a user', none: 'No SCRAM users' },
  acls: { columns: aclColumns, Adding: AclDialog, add: 'Add an ACL', none: 'No ACLs' },
  quotas: { columns: quotaColumns, Adding: QuotaDialog, add: 'Set a quota', none: 'No quotas' },
};

/** All texts in a row, for the filter. */
const words = (value) =>
  (typeof value === 'object' ? Object.values(value ?? {}).map(words).join(' ') : String(value));

function List({ tab }) {
  const { columns, Adding, add, none } = LISTS[tab];
  const list = useData(tab, 15);
  const [filter, setFilter] = useState('');
  const dialog = html`<${Adding} onDone=${list.reload} />`;
  const tools = html`
    <${Search} label="Filter" value=${filter} onInput=${setFilter} />
    <${DialogButton} kind="primary" dialog=${dialog}>${add}<//>`;
  return html`
    <${Loaded} from=${list}>${(all) => html`
      <${Card} actions=${tools}>
        <${Table} label=${TABS[tab]} columns=${columns(list.reload)}
          rows=${all.filter((it) => matches(words(it), filter))} keyOf=${JSON.stringify}
          empty=${html`<${Empty} icon="access" title=${filter ? 'Nothing matches' : none} />`} />
      <//>`}
    <//>`;
}

export function Access({ tab: wantedTab }) {
  const tab = tabOf(TABS, wantedTab);
  return html`
    <${Heading} title="Access" note="Who may log in, what they may do, and how much" />
    <${Tabs} label="Access" tabs=${TABS} current=${tab} above=${['access']} />
    <${List} key=${tab} tab=${tab} />`;
}
