// Forms, and the dialogs that hold them.

import { call } from '../api.js';
import { html, useLayoutEffect, useRef, useState } from '../preact.js';
import { go } from '../route.js';
import { Notice, toast } from './basics.js';

export const Field = ({ label, hint, children }) => html`
  <label class="field">
    <span>${label}</span>${children}${hint && html`<small>${hint}</small>`}
  </label>`;

/** Passes the values of its fields to `onSubmit`, and shows the error if that fails. */
export function Form({ action, isDangerous, isDisabled, onSubmit, buttons, children }) {
  const [{ isBusy, error }, setState] = useState({});
  async function submit(event) {
    event.preventDefault();
    if (isBusy) return;
    const values = Object.fromEntries(new FormData(event.target));
    setState({ isBusy: true });
    try {
      await onSubmit(values);
      setState({});
    } catch (error) {
      setState({ error });
    }
  }
  return html`
    <form class="form" onSubmit=${submit}>
      ${children}
      ${error && html`<${Notice} tone="bad" role="alert" lines=${[error.message]} />`}
      <div class="actions">
        ${buttons}
        <button class="button ${isDangerous ? 'danger' : 'primary'}" disabled=${isDisabled}
          aria-disabled=${isBusy}>${action}</button>
      </div>
    </form>`;
}

/** A form in a modal dialog. The browser keeps the focus inside, and Escape closes it. */
export function Dialog({ title, onClose, onSubmit, buttons, ...form }) {
  const dialog = useRef();
  useLayoutEffect(() => dialog.current.showModal(), []);
  const close = () => dialog.current?.close();
  const cancel = html`<button type="button" class="button" onClick=${close}>Cancel</button>`;
  async function submit(values) {
    if ((await onSubmit(values)) !== Dialog.STAY) close();
  }
  return html`
    <dialog ref=${dialog} aria-labelledby="dialog-title" onClose=${onClose}>
      <h2 id="dialog-title">${title}</h2>
      <${Form} ...${form} onSubmit=${submit} buttons=${[cancel, buttons]} />
    </dialog>`;
}

/** What `onSubmit` returns to keep the dialog open. */
Dialog.STAY = Symbol('stay');

/** A button that shows `dialog(close)` when it is pressed. */
export function DialogButton({ dialog, kind = '', children }) {
  const [isOpen, setOpen] = useState(false);
  return html`
    <button class="button ${kind}" onClick=${() => setOpen(true)}>
      ${children}
    </button>
    ${isOpen && dialog(() => setOpen(false))}`;
}

/** Deletes a topic or a group, after the user has typed its name. */
export function DeleteDialog({ kind, name, onClose, children }) {
  const [typed, setTyped] = useState('');
  async function remove() {
    await call(`${kind}/delete`, { name });
    toast(`The ${kind} ${name} was deleted.`);
    go(`${kind}s`);
  }
  return html`
    <${Dialog} title="Delete ${name}?" action="Delete ${kind}" isDangerous
      isDisabled=${typed !== name} onSubmit=${remove} onClose=${onClose}>
      <p>${children}</p>
      <${Field} label="Type the ${kind}'s name to confirm">
        <input autocomplete="off" onInput=${(event) => setTyped(event.target.value)} />
      <//>
    <//>`;
}

/** A button that asks `question`, and then posts `body` to the operation `path`. */
export function ConfirmButton({ action, question, path, body, onDone, children }) {
  const confirm = () => call(path, body).then(onDone);
  const dialog = (close) => html`
    <${Dialog} title=${question} action=${action} isDangerous onSubmit=${confirm} onClose=${close}>
      <p>${children}</p>
    <//>`;
  return html`<${DialogButton} dialog=${dialog}>${action}<//>`;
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
