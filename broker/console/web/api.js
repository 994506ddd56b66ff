// Calls the broker's JSON API, and keeps a page's data up to date.

import { useEffect, useState } from './preact.js';

/** What `call` returns if the broker has put a refresh off, because other tabs had their turn. */
export const LATER = Symbol('later');

// A browser sends the session's cookie to every port of this host, but keeps its storage apart by
// port. So a session has a second secret, which is stored under this name.
const KEY = `session-key ${location.pathname}`;

/** Logs in, and keeps the session's second secret. */
export async function logIn(form) {
  localStorage.setItem(KEY, (await call('login', form)).key);
}

/** Sends `body` with POST, or a GET without one. A failure has a `status` and a `message`. */
export async function call(path, body, { isRefresh = false } = {}) {
  const response = await fetch(`api/${path}`, {
    method: body === undefined ? 'GET' : 'POST',
    headers: {
      'X-Ringlog-Console': isRefresh ? 'refresh' : 'user',
      'X-Ringlog-Key': localStorage.getItem(KEY) ?? '',
    },
    body: JSON.stringify(body),
  }).catch(() => {
    throw failure(0, 'The broker does not answer. Check that it is running.');
  });
  if (response.status === 204) return LATER;
  if (response.ok) return response.json();
  if (response.status === 401 && path !== 'login') dispatchEvent(new Event('session-ended'));
  const problem = await response.json().catch(() => ({ message: response.statusText }));
  throw failure(response.status, problem.message);
}

const failure = (status, message) => Object.assign(new Error(message), { status });

/** An operation's path with its parameters. */
export const query = (name, parameters) => `${name}?${new URLSearchParams(parameters)}`;

/**
 * Calls `step(isRefresh)` now, and then every `seconds` while the tab is visible. A step that
 * returns LATER is repeated soon. Returns the function that stops this.
 */
export function repeat(seconds, step) {
  let timer;
  let isStopped = false;
  async function run(isRefresh) {
    const isPutOff = (isRefresh && document.hidden) || (await step(isRefresh)) === LATER;
    if (isStopped || !seconds) return;
    timer = setTimeout(run, isPutOff ? 300 + Math.random() * 900 : seconds * 1000, true);
  }
  run(false);
  return () => {
    isStopped = true;
    clearTimeout(timer);
  };
}

/** Loads `path`, and again every `seconds`. After a passing failure, the old data stays. */
export function useData(path, seconds) {
  const [state, setState] = useState({});
  const [loads, setLoads] = useState(0);
  useEffect(() => {
    let isWanted = true;
    const stop = repeat(seconds, async (isRefresh) => {
      try {
        const data = await call(path, undefined, { isRefresh });
        if (isWanted && data !== LATER) setState({ data });
        return data;
      } catch (error) {
        const isFinal = error.status === 403 || error.status === 404;
        if (isWanted) setState((old) => ({ data: isFinal ? undefined : old.data, error }));
      }
    });
    return () => {
      isWanted = false;
      stop();
    };
  }, [path, seconds, loads]);
  return { ...state, reload: () => setLoads((count) => count + 1) };
}
