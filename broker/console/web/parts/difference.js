// Shows which lines of a text were removed and added.

import { plural } from '../format.js';
import { html } from '../preact.js';
import { diffArrays } from '../vendor/jsdiff/diff/array.js';
import { Card, Empty } from './basics.js';

/** How many unchanged lines are shown on each side of a change. */
const CONTEXT_LINES = 8;
/** The search for more changed lines than this would freeze the page. */
const CHANGED_LINES_MAX = 3000;

/** A line of JSON gets a comma when another one follows it, which is no change. */
const isSame = (a, b) => a === b || a === `${b},` || b === `${a},`;

function rows({ added, removed, value: lines }) {
  if (added) return lines.map((line) => html`<ins class="good">${line}</ins>`);
  if (removed) return lines.map((line) => html`<del class="bad">${line}</del>`);
  const plain = (line) => html`<span>${line}</span>`;
  const hidden = lines.length - 2 * CONTEXT_LINES;
  if (hidden < CONTEXT_LINES) return lines.map(plain);
  return [
    ...lines.slice(0, CONTEXT_LINES).map(plain),
    html`<span class="plain">⋯ ${plural(hidden, 'unchanged line')}</span>`,
    ...lines.slice(-CONTEXT_LINES).map(plain),
  ];
}

/** `before` and `after` are arrays of lines. */
export function Difference({ title, before, after }) {
  const parts = diffArrays(before, after, { comparator: isSame, maxEditLength: CHANGED_LINES_MAX });
  if (!parts) {
    return html`
      <${Card} title=${title}>
        <${Empty} title="Too many lines differ">Look at each version alone.<//>
      <//>`;
  }
  const lines = (kind) => plural(parts.flatMap((it) => (it[kind] ? it.value : [])).length, 'line');
  return html`
    <${Card} title=${title} note="${lines('added')} added, ${lines('removed')} removed">
      <pre class="schema difference">${parts.flatMap(rows)}</pre>
    <//>`;
}
