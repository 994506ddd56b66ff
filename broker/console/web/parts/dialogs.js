// The modal dialogs. A dialog changes what the user has seen in it, and nothing else.
//
// So it is made once, when its button is pressed, and is shown outside the page. A refresh of the
// page can then neither give it another subject nor take it away.

import { call } from '../api.js';
import { html, useLayoutEffect, useRef, useState } from '../preact.js';
import { go } from '../route.js';
import { Notice, toast } from './basics.js';
import { Field, Form, useTask } from './forms.js';

const show = (dialog) => dispatchEvent(new CustomEvent('dialog', { detail: dialog }));

/** The place in which a page's dialogs are shown. */
export function Dialogs() {
  const [shown, setShown] = useState();
  useLayoutEffect(() => {
    const open = ({ detail: dialog, timeStamp }) => setShown({ dialog, timeStamp });
    addEventListener('dialog', open);
    return () => removeEventListener('dialog', open);
  }, []);
  return shown && html`
    <div key=${shown.timeStamp} class="dialogs" onCloseCapture=${() => setShown()}>
      ${shown.dialog}
    </div>`;
}

/** A button that shows `dialog`. */
export const DialogButton = ({ dialog, kind = '', label, children }) => html`
  <button class="button ${kind}" aria-label=${label} onClick=${() => show(dialog)}>
    ${children}
  </button>`;

/**
 * A form in a modal dialog. The browser keeps the focus inside, and Escape closes it. It stays
 * open while its `task` runs, because closing it would not stop the request.
 */
function Modal({ title, task, dialog, ...form }) {
  useLayoutEffect(() => dialog.current.showModal(), []);
  const cancel = html`
    <button type="button" class="button" disabled=${task.isBusy}
      onClick=${() => dialog.current.close()}>Cancel</button>`;
  // A page may refuse only one `cancel` event in a row, but it may refuse every key.
  useLayoutEffect(() => {
    const stay = (event) => task.isBusy && event.key === 'Escape' && event.preventDefault();
    addEventListener('keydown', stay);
    return () => removeEventListener('keydown', stay);
  }, [task.isBusy]);
  return html`
    <dialog ref=${dialog} aria-labelledby="dialog-title"
      onCancel=${(event) => task.isBusy && event.preventDefault()}>
      <h2 id="dialog-title">${title}</h2>
      <${Form} ...${form} task=${task} buttons=${cancel} />
    </dialog>`;
}

/** A dialog that closes once `onSubmit` has succeeded. */
export function Dialog({ onSubmit, ...rest }) {
  const dialog = useRef();
  async function submit(values) {
    await onSubmit(values);
    dialog.current?.close();
  }
  return html`<${Modal} ...${rest} task=${useTask()} dialog=${dialog} onSubmit=${submit} />`;
}

/**
 * A dialog that shows what it will do first. `wish` is all that the form says, and `makePlan(wish)`
 * asks the broker for a plan. That plan is offered only while the form says the same. Enter always
 * means Preview, so only the button `action` calls `apply(plan)`.
 */
export function PreviewDialog({
  title, action, wish, makePlan, describe, isBlocked = () => false, apply, children,
}) {
  const dialog = useRef();
  const task = useTask();
  const [answer, setAnswer] = useState();
  const asked = JSON.stringify(wish);
  const plan = answer?.asked === asked ? answer.plan : null;
  async function preview() {
    setAnswer();
    setAnswer({ asked, plan: await makePlan(wish) });
  }
  const confirm = () => task.run(async () => {
    await apply(plan);
    dialog.current?.close();
  });
  // The second click of a double click on Preview may land on this button, which takes its place.
  const button = plan && html`
    <button type="button" class="button danger" disabled=${isBlocked(plan)}
      aria-disabled=${task.isBusy} onClick=${(event) => event.detail < 2 && confirm()}>
      ${action}
    </button>`;
  return html`
    <${Modal} title=${title} action="Preview" task=${task} dialog=${dialog} onSubmit=${preview}
      lastButton=${button}>
      ${children}${plan && describe(plan)}
    <//>`;
}

/** Warns before a change to a topic in which the cluster keeps its own state. */
export const Dependents = ({ of: { dependents } }) => dependents && html`
  <${Notice} tone="warn" lines=${[`This topic holds ${dependents}.`]} />`;

/** Deletes a topic or a group, after the user has typed its name. */
export function DeleteDialog({ kind, subject, children }) {
  const { name, id } = subject;
  const [typed, setTyped] = useState('');
  async function remove() {
    await call(`${kind}/delete`, { name, id });
    toast(`The ${kind} ${name} was deleted.`);
    go(`${kind}s`);
  }
  return html`
    <${Dialog} title="Delete ${name}?" action="Delete ${kind}" isDangerous
      isDisabled=${typed !== name} onSubmit=${remove}>
      <p>${children}</p>
      <${Dependents} of=${subject} />
      <${Field} label="Type the ${kind}'s name to confirm">
        <input autocomplete="off" onInput=${(event) => setTyped(event.target.value)} />
      <//>
    <//>`;
}

/** A button that asks `question`, and then posts `body` to the operation `path`. */
export function ConfirmButton({ action, question, path, body, onDone, children }) {
  const confirm = () => call(path, body).then(onDone);
  const dialog = html`
    <${Dialog} title=${question} action=${action} isDangerous onSubmit=${confirm}>
      <p>${children}</p>
    <//>`;
  return html`<${DialogButton} dialog=${dialog}>${action}<//>`;
}
