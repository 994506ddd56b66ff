// Calls the broker's JSON API, and keeps a page's data up to date.

import { clock } from './format.js';
import { setMark } from './marks.js';
import { useEffect, useState } from './preact.js';

/** What `call` returns if the broker has put a refresh off, because other tabs had their turn. */
export const LATER = Symbol('later');

/** Data is marked as out of date when its refresh is this late. Other tabs can delay it by 3 s. */
const LATE_MS = 6000;
/** A request is given up after this long. One that waits for other brokers can take 30 s. */
const TIMEOUT_MS = 60_000;

// A browser sends the session's cookie to every port of this host, but keeps its storage apart by
// port. So a session has a second secret, which is stored under this name.
const KEY = `session-key ${location.pathname}`;

/** Logs in, and keeps the session's second secret. */
export async function logIn(form) {
  localStorage.setItem(KEY, (await call('login', form)).key);
}

/**
 * Sends `body` with POST, or a GET without one. A failure has a `status` and a `message`. Data that
 * a page shows comes through `repeat`, which gives `onGaps`.
 */
export async function call(path, body, { isRefresh = false, onGaps = undefined } = {}) {
  const response = await fetch(`api/${path}`, {
    method: body === undefined ? 'GET' : 'POST',
    headers: {
      'X-Ringlog-Console': isRefresh ? 'refresh' : 'user',
      'X-Ringlog-Key': localStorage.getItem(KEY) ?? '',
    },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }).catch(() => {
    throw failure(0, 'The broker does not answer. Check that it is running.');
  });
  if (response.status === 204) return LATER;
  if (response.ok) {
    const data = await response.json();
    onGaps?.(new URLSearchParams(response.headers.get('X-Ringlog-Gaps') ?? '').getAll('gap'));
    return data;
  }
  if (response.status === 401 && path !== 'login') dispatchEvent(new Event('session-ended'));
  const problem = await response.json().catch(() => ({ message: response.statusText }));
  throw failure(response.status, problem.message);
}

const failure = (status, message) => Object.assign(new Error(message), { status });

/** An operation's path with its parameters. */
export const query = (name, parameters) => `${name}?${new URLSearchParams(parameters)}`;

/** Whether a failure says that the data is gone for this user, so that nothing old may stay. */
const isFinal = (error) => error.status === 403 || error.status === 404;

/**
 * What `repeat` remembers of a component's data: the time and the gaps of its `last` answer. The
 * data stays on the page during a reload, so its mark lasts as long as the component.
 */
export function useSource() {
  const [source] = useState({});
  useEffect(() => () => setMark(source), []);
  return source;
}

/**
 * Calls `step(ask)` now, and then every `seconds` while the tab is visible. `ask(path, body)` is
 * like `call`, and marks the page while the last answer is partial or old. A step that returns
 * LATER is repeated soon. Returns the function that stops this.
 */
export function repeat(source, seconds, step) {
  let timer;
  let lateTimer;
  let isStopped = false;
  function markOld(why) {
    const { last } = source;
    const since = last ? ` The page shows the state of ${clock(last.at)}.` : '';
    setMark(source, { gaps: last?.gaps ?? [], staleness: why + since });
  }
  function expectAnswer(ms) {
    lateTimer = setTimeout(markOld, ms + LATE_MS, 'The answer of this node is overdue.');
  }
  function onGaps(gaps) {
    if (isStopped) return;
    source.last = { at: Date.now(), gaps };
    setMark(source, { gaps });
    clearTimeout(lateTimer);
    if (seconds) expectAnswer(seconds * 1000);
  }
  function onFailure(error) {
    if (isStopped) throw error;
    clearTimeout(lateTimer);
    if (isFinal(error)) source.last = undefined;
    // Without older data, the page shows the failure in its place.
    if (source.last) markOld(error.message);
    else setMark(source);
    throw error;
  }
  async function run(isRefresh) {
    const ask = (path, body) => call(path, body, { isRefresh, onGaps }).catch(onFailure);
    const isPutOff = (isRefresh && document.hidden) || (await step(ask)) === LATER;
    if (isStopped || !seconds) return;
    timer = setTimeout(run, isPutOff ? 300 + Math.random() * 900 : seconds * 1000, true);
  }
  expectAnswer(0);
  run(false);
  return () => {
    isStopped = true;
    clearTimeout(timer);
    clearTimeout(lateTimer);
  };
}

/** Loads `path`, and again every `seconds`. After a passing failure, the old data stays. */
export function useData(path, seconds) {
  const [state, setState] = useState({});
  const [loads, setLoads] = useState(0);
  const source = useSource();
  useEffect(() => {
    let isWanted = true;
    const stop = repeat(source, seconds, async (ask) => {
      try {
        const data = await ask(path);
        if (isWanted && data !== LATER) setState({ data });
        return data;
      } catch (error) {
        if (isWanted) setState((old) => ({ data: isFinal(error) ? undefined : old.data, error }));
      }
    });
    return () => {
      isWanted = false;
      stop();
    };
  }, [path, seconds, loads]);
  return { ...state, reload: () => setLoads((count) => count + 1) };
}
