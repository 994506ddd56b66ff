// @ts-check
// The modal dialogs. A dialog changes what the user has seen in it, and nothing else.
//
// So it is made once, when its button is pressed, and is shown outside the page. A refresh of the
// page can then neither give it another subject nor take it away.

import { call } from '../api.js';
import { html, useLayoutEffect, useRef, useState } from '../preact.js';
import { go } from '../route.js';
import { Notice, toast } from './basics.js';
import { Field, Form, useTask } from './forms.js';

/**
 * @import { Markup } from '../preact.js'
 * @typedef {{ current: HTMLDialogElement | undefined }} DialogRef
 * @typedef {{ name: string, id?: string, dependents?: string }} Subject A topic or a group.
 */

/** @param {Markup} dialog */
const show = (dialog) => dispatchEvent(new CustomEvent('dialog', { detail: dialog }));

/** The place in which a page's dialogs are shown. */
export function Dialogs() {
  const [shown, setShown] = useState();
  useLayoutEffect(() => {
    /** @param {CustomEventInit<Markup> & Event} event */
    const open = ({ detail: dialog, timeStamp }) => setShown({ dialog, timeStamp });
    addEventListener('dialog', open);
    return () => removeEventListener('dialog', open);
  }, []);
  return shown && html`
    <div key=${shown.timeStamp} class="dialogs" onCloseCapture=${() => setShown()}>
      ${shown.dialog}
    </div>`;
}

/**
 * A button that shows `dialog`.
 * @param {{ dialog: Markup, kind?: string, label?: string, children: Markup }} props
 */
export const DialogButton = ({ dialog, kind = '', label, children }) => html`
  <button class="button ${kind}" aria-label=${label} onClick=${() => show(dialog)}>
    ${children}
  </button>`;

/**
 * A form in a modal dialog. The browser keeps the focus inside, and Escape closes it. It stays
 * open while its `task` runs, because closing it would not stop the request.
 * @param {{ title: string, task: { isBusy: boolean }, dialog: DialogRef }} props
 */
function Modal({ title, task, dialog, ...form }) {
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const cancel = html`
    <button type="button" class="button" disabled=${task.isBusy}
      onClick=${() => dialog.current?.close()}>Cancel</button>`;
  // A page may refuse only one `cancel` event in a row, but it may refuse every key.
  useLayoutEffect(() => {
    /** @param {KeyboardEvent} event */
    const stay = (event) => task.isBusy && event.key === 'Escape' && event.preventDefault();
    addEventListener('keydown', stay);
    return () => removeEventListener('keydown', stay);
  }, [task.isBusy]);
  return html`
    <dialog ref=${dialog} aria-labelledby="dialog-title"
      onCancel=${(/** @type {Event} */ event) => task.isBusy && event.preventDefault()}>
      <h2 id="dialog-title">${title}</h2>
      <${Form} ...${form} task=${task} buttons=${cancel} />
    </dialog>`;
}

/**
 * A dialog that closes once `onSubmit` has succeeded.
 * @param {{ onSubmit: (values: object) => Promise<void> }} props
 */
export function Dialog({ onSubmit, ...rest }) {
  /** @type {DialogRef} */
  const dialog = useRef();
  /** @param {object} values */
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
 * @template Wish, Plan
 * @param {{
 *   title: string, action: string, wish: Wish, makePlan: (wish: Wish) => Promise<Plan>,
 *   describe: (plan: Plan) => Markup, isBlocked?: (plan: Plan) => boolean,
 *   apply: (plan: Plan) => Promise<void>, children: Markup,
 * }} props
 */
export function PreviewDialog({
  title, action, wish, makePlan, describe, isBlocked = () => false, apply, children,
}) {
  /** @type {DialogRef} */
  const dialog = useRef();
  const task = useTask();
  /** @type {ReturnType<typeof useState<{ asked: string, plan: Plan }>>} */
  const [answer, setAnswer] = useState();
  const asked = JSON.stringify(wish);
  const plan = answer?.asked === asked ? answer.plan : null;
  async function preview() {
    setAnswer();
    setAnswer({ asked, plan: await makePlan(wish) });
  }
  /** @param {Plan} shown */
  const confirm = (shown) => task.run(async () => {
    await apply(shown);
    dialog.current?.close();
  });
  // The second click of a double click on Preview may land on this button, which takes its place.
  const button = plan && html`
    <button type="button" class="button danger" disabled=${isBlocked(plan)}
      aria-disabled=${task.isBusy}
      onClick=${(/** @type {MouseEvent} */ event) => event.detail < 2 && confirm(plan)}>
      ${action}
    </button>`;
  return html`
    <${Modal} title=${title} action="Preview" task=${task} dialog=${dialog} onSubmit=${preview}
      lastButton=${button}>
      ${children}${plan && describe(plan)}
    <//>`;
}

/**
 * Warns before a change to a topic in which the cluster keeps its own state.
 * @param {{ of: Subject }} props
 */
export const Dependents = ({ of: { dependents } }) => dependents && html`
  <${Notice} tone="warn" lines=${[`This topic holds ${dependents}.`]} />`;

/**
 * Deletes a topic or a group, after the user has typed its name.
 * @param {{ kind: 'topic' | 'group', subject: Subject, children: Markup }} props
 */
export function DeleteDialog({ kind, subject, children }) {
  const { name, id } = subject;
  const [typed, setTyped] = useState('');
  /** @param {{ target: HTMLInputElement }} event */
  const type = (event) => setTyped(event.target.value);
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
        <input autocomplete="off" onInput=${type} />
      <//>
    <//>`;
}

/**
 * A button that asks `question`, and then posts `body` to the operation `path`.
 * @param {{
 *   action: string, question: string, path: string, body: object, onDone: () => void,
 *   children: Markup,
 * }} props
 */
export function ConfirmButton({ action, question, path, body, onDone, children }) {
  const confirm = () => call(path, body).then(onDone);
  const dialog = html`
    <${Dialog} title=${question} action=${action} isDangerous onSubmit=${confirm}>
      <p>${children}</p>
    <//>`;
  return html`<${DialogButton} dialog=${dialog}>${action}<//>`;
}
