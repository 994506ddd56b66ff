// Forms and their fields.

import { html, useState } from '../preact.js';
import { Notice } from './basics.js';

export const Field = ({ label, hint, children }) => html`
  <label class="field">
    <span>${label}</span>${children}${hint && html`<small>${hint}</small>`}
  </label>`;

/** Runs one request at a time, and keeps its error. */
export function useTask() {
  const [{ isBusy, error }, setState] = useState({});
  async function run(work) {
    if (isBusy) return;
    setState({ isBusy: true });
    try {
      await work();
      setState({});
    } catch (error) {
      setState({ error });
    }
  }
  return { isBusy, error, run };
}

/** The state of a form, and `bound(name)`, which ties a field to a part of it. */
export function useFields(initial) {
  const [form, setForm] = useState(initial);
  const set = (name, value) => setForm((old) => ({ ...old, [name]: value }));
  const bound = (name) => ({ value: form[name], onInput: ({ target }) => set(name, target.value) });
  return { form, set, bound };
}

/**
 * Passes the values of its fields to `onSubmit` as its `task`, and shows the error if that fails.
 * With `ignoresEnter`, only the button does so.
 */
export function Form({
  task, action, isDangerous, isDisabled, ignoresEnter, onSubmit, buttons, lastButton, children,
}) {
  function submit(event) {
    event.preventDefault();
    const values = Object.fromEntries(new FormData(event.target));
    task.run(() => onSubmit(values));
  }
  function holdEnter(event) {
    if (ignoresEnter && event.key === 'Enter' && event.target.matches('input, select')) {
      event.preventDefault();
    }
  }
  const kind = lastButton ? '' : isDangerous ? 'danger' : 'primary';
  return html`
    <form class="form" onSubmit=${submit} onKeyDown=${holdEnter}>
      ${children}
      ${task.error && html`<${Notice} tone="bad" role="alert" lines=${[task.error.message]} />`}
      <div class="actions">
        ${buttons}
        <button class="button ${kind}" disabled=${isDisabled} aria-disabled=${task.isBusy}>
          ${action}
        </button>
        ${lastButton}
      </div>
    </form>`;
}

/** A field that offers these values. */
export const Select = ({ label, options, ...select }) => html`
  <${Field} label=${label}>
    <select ...${select}>
      ${options.map((it) => html`<option value=${it}>${it}</option>`)}
    </select>
  <//>`;

/** Reads lines of the form `name=value`. */
export function pairs(text) {
  return text.split('\n').filter((line) => line.trim()).map((line) => {
    const at = line.indexOf('=');
    if (at < 0) throw new Error(`The line "${line}" needs the form name=value.`);
    return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
  });
}

export const optionalNumber = (text) => (text === '' ? null : Number(text));
