// @ts-check
// The brokers' disks with their forecasts, and what the cluster can lose.

import { useData } from '../api.js';
import { bytes, bytesPerSecond, duration } from '../format.js';
import { Badge, Card, Empty, Loaded, Meter, Notice } from '../parts/basics.js';
import { Table, numbers } from '../parts/table.js';
import { html } from '../preact.js';

/**
 * @typedef {object} Disk
 * @property {number} broker
 * @property {string} path
 * @property {boolean} is_offline
 * @property {boolean} is_cordoned
 * @property {number | null} total_bytes
 * @property {number | null} free_bytes
 * @property {'unknown' | 'lasts' | 'fills'} outlook
 * @property {number} [days_until_full]
 * @typedef {{ of: string, problems: string[] }} Loss
 * @typedef {{ disks: Disk[], warnings: string[], losses: Loss[] | null }} ClusterCapacity
 */

const DAY_MS = 86_400_000;
const NOTE = 'The forecast takes the writes of about the last 15 minutes, and the retention';

/** @param {Disk} disk */
const place = (disk) => html`
  <code>${disk.path}</code>
  ${disk.is_offline && html` <${Badge} tone="bad">Offline<//>`}
  ${disk.is_cordoned && html` <${Badge}>Cordoned<//>`}`;

/** @param {Disk} disk */
function used({ total_bytes: total, free_bytes: free }) {
  if (!total || free == null) return '–';
  return html`<${Meter} share=${1 - free / total} isAlarming=${free < 0.1 * total} />`;
}

/** @param {Disk} disk */
function fullIn({ outlook, days_until_full: days }) {
  if (days == null) return outlook === 'lasts' ? 'Never' : '–';
  return days > 0 ? duration(days * DAY_MS) : 'Now';
}

/** @param {number | null} gain */
const signedBytes = (gain) => (gain != null && gain < 0 ? `−${bytes(-gain)}` : bytes(gain));

const DISK_COLUMNS = [
  numbers('Broker', 'broker'),
  { title: 'Disk', kind: 'name', show: place },
  { title: 'Used', kind: 'wide', show: used },
  numbers('Free', 'free_bytes', bytes),
  numbers('Writes', 'written_bytes_per_second', bytesPerSecond),
  numbers('Growth a day', 'growth_bytes_per_day', signedBytes),
  {
    title: 'Full in',
    kind: 'number',
    by: (/** @type {Disk} */ disk) => -(disk.days_until_full ?? Number.MAX_VALUE),
    show: fullIn,
  },
];

/** @param {Loss} loss */
const verdict = ({ problems }) => (problems.length
  ? html`<${Badge} tone="warn">No<//><p class="why">${problems.join(' ')}</p>`
  : html`<${Badge} tone="good">Yes<//>`);

const LOSS_COLUMNS = [
  { title: 'The loss of', kind: 'name', show: (/** @type {Loss} */ loss) => loss.of },
  { title: 'Can the cluster bear it?', kind: 'wide', show: verdict },
];

/** @param {ClusterCapacity} capacity */
function tables({ disks, warnings, losses }) {
  const worstFirst = losses?.toSorted((a, b) => b.problems.length - a.problems.length) ?? [];
  return html`
    ${warnings.length > 0 && html`
      <${Notice} tone="warn" title="A disk is filling up" lines=${warnings} />`}
    <${Card} title="Disks" note=${NOTE}>
      <${Table} label="Disks" columns=${DISK_COLUMNS} rows=${disks} pageSize=${12} />
    <//>
    <${Card} title="What the cluster can lose"
      note="By its replicas, min.insync.replicas, its voters and its free space">
      <${Table} label="Losses" columns=${LOSS_COLUMNS} rows=${worstFirst} pageSize=${12}
        empty=${html`<${Empty} icon="warning" title="This is not known now" />`} />
    <//>`;
}

export const Capacity = () => html`<${Loaded} from=${useData('capacity', 15)}>${tables}<//>`;
