// The pages that come before the console: the login, and the note that it is closed.

import { logIn } from '../api.js';
import { Field, Form, useTask } from '../parts/forms.js';
import { html, useState } from '../preact.js';

export const Entrance = ({ title, children }) => html`
  <main class="entrance">
    <div class="card"><img src="console/icon.svg" alt="" /><h1>${title}</h1>${children}</div>
  </main>`;

export const Closed = ({ why }) => html`
  <${Entrance} title="The console is closed">
    <p class="quiet">${why}</p>
    <p class="quiet">
      <a href="health">/health</a>, <a href="ready">/ready</a> and${' '}
      <a href="metrics">/metrics</a> work as usual.
    </p>
  <//>`;

export function Login({ session: { mechanisms }, onLogin }) {
  const last = localStorage.getItem('mechanism');
  const [mechanism, setMechanism] = useState(mechanisms.includes(last) ? last : mechanisms[0]);
  async function submit(values) {
    await logIn({ ...values, mechanism });
    localStorage.setItem('mechanism', mechanism);
    onLogin();
  }
  const token = html`
    <${Field} label="Token" hint="Paste an access token from your identity provider.">
      <textarea name="password" rows="5" required spellcheck=${false} autocomplete="off" />
    <//>`;
  const password = html`
    <${Field} label="User"><input name="user" required autocomplete="username" /><//>
    <${Field} label="Password">
      <input name="password" type="password" required autocomplete="current-password" />
    <//>`;
  return html`
    <${Entrance} title="Log in to Ringlog">
      <p class="quiet">Use your Kafka credentials. You have the same rights as your clients.</p>
      <${Form} task=${useTask()} action="Log in" onSubmit=${submit}>
        ${mechanism === 'OAUTHBEARER' ? token : password}
        ${mechanisms.length > 1 && html`
          <${Field} label="Mechanism">
            <select value=${mechanism} onChange=${(event) => setMechanism(event.target.value)}>
              ${mechanisms.map((name) => html`<option value=${name}>${name}</option>`)}
            </select>
          <//>`}
      <//>
    <//>`;
}
