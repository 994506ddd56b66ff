// @ts-check
// Says above every page that its data is partial or out of date. `repeat` in api.js sets the marks
// for all data that it loads, so no page can forget them.

import { Notice } from './parts/basics.js';
import { html, useLayoutEffect, useState } from './preact.js';

/**
 * @typedef {object} Mark What is wrong with one source of data, in sentences.
 * @property {string[]} gaps What its last answer has lacked.
 * @property {string} [staleness] Why that answer is out of date.
 */

/** @type {Map<object, Mark>} */
const marks = new Map();

/**
 * Sets the mark of a source, or removes it.
 * @param {object} source
 * @param {Mark} [mark]
 */
export function setMark(source, mark) {
  if (mark && (mark.gaps.length || mark.staleness)) marks.set(source, mark);
  else if (!marks.delete(source)) return;
  dispatchEvent(new Event('marks'));
}

/** The marks of all data that the page shows. It is empty if all is complete and current. */
export function useMarks() {
  const [all, setAll] = useState([...marks.values()]);
  useLayoutEffect(() => {
    const follow = () => setAll([...marks.values()]);
    follow();
    addEventListener('marks', follow);
    return () => removeEventListener('marks', follow);
  }, []);
  return all;
}

export function Marks() {
  const all = useMarks();
  const gaps = [...new Set(all.flatMap((mark) => mark.gaps))];
  const staleness = all.find((mark) => mark.staleness)?.staleness;
  return html`
    ${staleness && html`
      <${Notice} tone="warn" role="alert" title="This page is out of date" lines=${[staleness]} />`}
    ${gaps.length > 0 && html`
      <${Notice} tone="warn" role="alert" title="This page is incomplete" lines=${gaps} />`}`;
}
