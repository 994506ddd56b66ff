// A table that sorts its rows and shows one page of them, so 10,000 rows stay quick.

import { count, lag } from '../format.js';
import { html, useState } from '../preact.js';

const collator = new Intl.Collator('en', { numeric: true });

function compare(a, b) {
  if (typeof a === 'string' && typeof b === 'string') return collator.compare(a, b);
  return (a ?? -1) - (b ?? -1);
}

/**
 * A column has a `title` and `show(row)`. With `by(row)` the user can sort by it. Its `kind` is a
 * class of its cells: `number`, `name` or `wide`. `empty` is shown in place of no rows. Rows
 * with buttons need `keyOf(row)`, so that the focus stays with its row when the list changes.
 */
export function Table({ label, columns, rows, empty, keyOf, pageSize = 50 }) {
  const [order, setOrder] = useState({});
  const [wantedPage, setPage] = useState(0);
  if (!rows.length) return empty;
  const by = columns.find((column) => column.title === order.title)?.by;
  const sorted = by ? rows.toSorted((a, b) => order.sign * compare(by(a), by(b))) : rows;
  const page = Math.min(wantedPage, Math.ceil(rows.length / pageSize) - 1);
  const [from, to] = [page * pageSize, Math.min((page + 1) * pageSize, rows.length)];

  function head({ title, by, kind }) {
    const isSorted = title === order.title;
    const direction = order.sign > 0 ? 'ascending' : 'descending';
    function sort() {
      setOrder({ title, sign: isSorted ? -order.sign : kind === 'number' ? -1 : 1 });
      setPage(0);
    }
    return html`
      <th scope="col" class=${kind} aria-sort=${isSorted ? direction : null}>
        ${by ? html`<button onClick=${sort}>${title}</button>` : title}
      </th>`;
  }

  return html`
    <div class="scroll" tabindex="0" role="group" aria-label=${label}>
      <table>
        <thead><tr>${columns.map(head)}</tr></thead>
        <tbody>
          ${sorted.slice(from, to).map((row) => html`
            <tr key=${keyOf?.(row)}>
              ${columns.map(({ show, kind }) => html`<td class=${kind}>${show(row)}</td>`)}
            </tr>`)}
        </tbody>
      </table>
    </div>
    ${rows.length > pageSize && html`
      <div class="card-foot">
        <span>${count(from + 1)}–${count(to)} of ${count(rows.length)}</span>
        <div class="actions">
          <button class="button" disabled=${page === 0} onClick=${() => setPage(page - 1)}>
            Previous
          </button>
          <button class="button" disabled=${to === rows.length} onClick=${() => setPage(page + 1)}>
            Next
          </button>
        </div>
      </div>`}`;
}

/** A column of the numbers in the field `name`. */
export const numbers = (title, name, format = count) =>
  ({ title, kind: 'number', by: (row) => row[name], show: (row) => format(row[name]) });

/** The column of the lag of groups, which may be partial. */
export const LAG =
  { title: 'Lag', kind: 'number', by: (it) => it.lag ?? it.lag_at_least, show: lag };

/** The last column, with the buttons that `show(row)` returns. */
export const actions = (show) => ({
  title: html`<span class="unseen">Action</span>`,
  show: (row) => html`<div class="actions">${show(row)}</div>`,
});
