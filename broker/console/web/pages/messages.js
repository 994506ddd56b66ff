// The messages of a topic: the latest, live, or from an offset or a time.

import { LATER, call, query, repeat, useData, useSource } from '../api.js';
import { ZONE, bytes, count, plural, time, timeInput } from '../format.js';
import { useMarks } from '../marks.js';
import { Card, Choice, Empty, Failure, Loading, Notice, Search, toast } from '../parts/basics.js';
import { Icon } from '../parts/icons.js';
import { Payload, Preview } from '../parts/payload.js';
import { html, useEffect, useLayoutEffect, useMemo, useState } from '../preact.js';
import { useParameters } from '../route.js';

const MODES = { latest: 'Latest', live: 'Live', offset: 'From offset', time: 'From time' };
const OUTCOMES = {
  aborted: 'Its transaction was aborted. Consumers with `read_committed` never get this message.',
  undecided: 'Its transaction, or an earlier one, is still open. It may yet be aborted.',
};
/** The most rows that the live view keeps. */
const LIVE_ROWS_MAX = 200;

const idOf = (message) => `${message.partition}/${message.offset}`;

/** The form that the parameters of the address stand for. */
function formOf({ mode, partition = '', text = '', offset = '0', at }) {
  const ms = Date.parse(at);
  return {
    mode: Object.hasOwn(MODES, mode) ? mode : 'latest',
    partition: /^\d+$/.test(partition) ? partition : '',
    text,
    offset: /^\d+$/.test(offset) ? offset : '0',
    at: timeInput(ms >= 0 ? ms : Date.now() - 3600e3),
  };
}

/** The parameters of the address for a form. The time is in UTC, so a link works in any zone. */
function parametersOf({ mode, partition, text, offset, at }) {
  const start = { offset: { offset }, time: { at: new Date(at).toJSON() } }[mode];
  const all = { mode: mode === 'latest' ? '' : mode, ...start, partition, text };
  return Object.entries(all).filter(([, value]) => value);
}

/** The body of the request for what the form says. */
function searchOf(topic, { mode, partition, text, offset, at }) {
  const starts = { offset: { offset: Number(offset) }, time: { time: new Date(at).getTime() } };
  const partitions = partition === '' ? [] : [Number(partition)];
  return { topic: topic.name, partitions, text, start: starts[mode] };
}

/** Runs a search. While `isLive`, it asks for newer messages every second. */
function useMessages(search, isLive, version) {
  const [state, setState] = useState({});
  const source = useSource();
  useEffect(() => {
    let [isWanted, after] = [true, undefined];
    setState({});
    const stop = repeat(source, isLive && 1, async (ask) => {
      try {
        const found = await ask('messages', { ...search, after });
        if (found === LATER || !isWanted) return found;
        const [isFirst, fresh] = [!after, search.start ? found.messages : found.messages.reverse()];
        after = found.next;
        setState(({ rows = [], isSampled }) => ({
          found,
          rows: [...fresh, ...rows].slice(0, LIVE_ROWS_MAX),
          isSampled: isSampled || (!isFirst && !found.is_complete),
        }));
      } catch (error) {
        if (isWanted) setState((old) => ({ ...old, error }));
      }
    });
    return () => {
      isWanted = false;
      stop();
    };
  }, [JSON.stringify(search), isLive, isLive || version]);
  return state;
}

/** Saves a whole message in the form that `ringlog produce --input json` reads. */
async function download(topic, partition, offset) {
  const message = await call(query('message/whole', { topic, partition, offset }));
  const href = URL.createObjectURL(new Blob([JSON.stringify(message), '\n']));
  const name = `${topic}-${partition}-${offset}.json`;
  Object.assign(document.createElement('a'), { href, download: name }).click();
  URL.revokeObjectURL(href);
}

function Details({ topic, partition, offset }) {
  const { data, error } = useData(query('message', { topic, partition, offset }));
  if (!data) return error ? html`<${Failure} error=${error} />` : html`<${Loading} />`;
  const save = () => download(topic, partition, offset).catch((error) => toast(error.message));
  return html`
    ${data.problem && html`<${Notice} tone="bad" lines=${[data.problem]} />`}
    ${data.transaction && html`<${Notice} tone="warn" lines=${[OUTCOMES[data.transaction]]} />`}
    <${Payload} title="Key" of=${data.key} />
    <${Payload} title="Value" of=${data.value} />
    ${!data.value && !data.problem && html`<p class="quiet">The value is null.</p>`}
    ${data.headers.length > 0 && html`
      <div class="payload">
        <p>
          <strong>Headers</strong>
          ${data.headers_omitted > 0 && html`
            <span class="quiet"> ${count(data.headers_omitted)} more are not shown</span>`}
        </p>
        <dl class="headers">
          ${data.headers.map(({ name, value }) => html`
            <dt>${name}</dt><dd><${Preview} of=${value} /></dd>`)}
        </dl>
      </div>`}
    ${!data.problem && html`<p><button class="button" onClick=${save}>Download</button></p>`}`;
}

function Row({ topic, message }) {
  const [isOpen, setOpen] = useState(false);
  const { partition, offset, timestamp, key, value, problem, transaction } = message;
  // The button's click, also from the keyboard, reaches the row.
  return html`
    <tr class="message" onClick=${() => getSelection().isCollapsed && setOpen(!isOpen)}>
      <td>
        <button aria-expanded=${String(isOpen)} onClick=${() => getSelection().empty()}>
          <${Icon} name="open" />${time(timestamp)}
        </button>
      </td>
      <td class="number">${partition}</td>
      <td class="number">${count(offset)}</td>
      <td class="bytes"><${Preview} of=${key} /></td>
      <td class="bytes">
        ${transaction && html`<span class="tag uncommitted">${transaction}</span>`}
        ${problem ?? html`<${Preview} of=${value} />`}
      </td>
      <td class="number quiet">${bytes(value?.size)}</td>
    </tr>
    ${isOpen && html`
      <tr class="details">
        <td colspan="6"><${Details} topic=${topic} partition=${partition} offset=${offset} /></td>
      </tr>`}`;
}

const List = ({ topic, rows }) => html`
  <div class="scroll">
    <table class="messages" aria-label="Messages">
      <thead>
        <tr>
          <th>Time in ${ZONE}</th>
          <th class="number">Partition</th><th class="number">Offset</th>
          <th>Key</th><th>Value</th><th class="number">Size</th>
        </tr>
      </thead>
      <tbody>
        ${rows.map((it) => html`<${Row} key=${idOf(it)} topic=${topic} message=${it} />`)}
      </tbody>
    </table>
  </div>`;

function Tools({ topic, form, onSubmit }) {
  const [draft, setDraft] = useState(form);
  // `useEffect` runs so late that it can erase what the user has typed after choosing a mode.
  useLayoutEffect(() => setDraft(form), [form]);
  const bound = (name) => ({
    value: draft[name],
    onInput: (event) => setDraft({ ...draft, [name]: event.target.value }),
  });
  function submit(event) {
    event.preventDefault();
    onSubmit({ ...draft });
  }
  const choose = (mode) => onSubmit({ ...draft, mode, at: draft.at || form.at });
  return html`
    <form class="tools" onSubmit=${submit}>
      <${Choice} label="Which messages" options=${MODES} value=${form.mode} onChange=${choose} />
      ${form.mode === 'offset' && html`
        <input class="short" type="number" min="0" aria-label="Offset" required
          ...${bound('offset')} />`}
      ${form.mode === 'time' && html`
        <input type="datetime-local" step="1" aria-label="Time" required ...${bound('at')} />`}
      <input class="short" type="number" min="0" max=${topic.partitions.length - 1}
        aria-label="Partition" placeholder="All partitions" ...${bound('partition')} />
      <${Search} label="Filter by text" value=${draft.text}
        onInput=${(text) => setDraft({ ...draft, text })} />
      <button class="button">Show</button>
    </form>`;
}

/** What to say in place of no rows. With `hasGaps`, a part of the topic has not been seen. */
function nothing({ mode, text, partition }, found, isFirstPage, hasGaps) {
  if (mode === 'live') return ['Waiting for messages', 'New messages appear here as they arrive.'];
  if (!found.is_complete) {
    const button = mode === 'latest' ? 'Older' : 'Next';
    return ['Nothing found so far', `The search has stopped at its limit. "${button}" goes on.`];
  }
  if (hasGaps) return ['Nothing found in the rest', 'The notice above says what is left out.'];
  if (text) {
    const title = isFirstPage ? 'No message matches' : 'No further message matches';
    return [title, mode === 'latest' ? 'Try another text.' : `Try another text or ${mode}.`];
  }
  if (mode === 'latest' && !isFirstPage) return ['No older messages', 'Go back to newer ones.'];
  if (mode === 'latest' && partition) return ['This partition has no messages', 'Try another one.'];
  if (mode === 'latest') return ['This topic has no messages', 'Produce one, and it appears here.'];
  return ['No messages from here on', `Try an earlier ${mode}.`];
}

function summary({ mode, text }, { found, rows, isSampled }) {
  if (mode === 'live') {
    const pace = isSampled ? 'Messages arrive too fast to show all.' : 'The newest come first.';
    return html`<span class="live">Live. ${pace}</span>`;
  }
  const order = mode === 'latest' ? 'the newest first' : 'the oldest first';
  const searched = text ? ` among ${count(found.searched)} searched` : '';
  return html`<span>${plural(rows.length, 'message')}${searched}, ${order}.</span>`;
}

/** `version` changes when the user has produced a message. */
export function Messages({ topic, version }) {
  const [parameters, setParameters] = useParameters();
  const form = useMemo(() => formOf(parameters), [parameters]);
  // The offsets at which each further page begins. They belong to one form.
  const [paging, setPaging] = useState({});
  const pages = paging.form === form ? paging.pages : [];
  const setPages = (pages) => setPaging({ form, pages });
  const hasGaps = useMarks().length > 0;
  const [shows, setShows] = useState(0);
  const search = searchOf(topic, form);
  const isLatest = form.mode === 'latest';
  if (pages.length && isLatest) search.before = pages.at(-1);
  else if (pages.length) search.start = { offsets: pages.at(-1) };
  const result = useMessages(search, form.mode === 'live', version + shows);
  const { found, rows, error } = result;
  function show(form) {
    setParameters(parametersOf(form));
    setShows(shows + 1);
  }
  const [title, advice] = found ? nothing(form, found, !pages.length, hasGaps) : [];
  return html`
    <${Card} actions=${html`<${Tools} topic=${topic} form=${form} onSubmit=${show} />`}>
      ${error && html`<${Failure} error=${error} />`}
      ${!error && !found && html`<${Loading} />`}
      ${!error && rows?.length === 0 && html`<${Empty} title=${title}>${advice}<//>`}
      ${found && html`
        <div class="card-foot">
          ${summary(form, result)}
          ${form.mode !== 'live' && html`
            <div class="actions">
              <button class="button" disabled=${!pages.length}
                onClick=${() => setPages(pages.slice(0, -1))}
              >${isLatest ? 'Newer' : 'Previous'}</button>
              <button class="button" disabled=${found.is_complete}
                onClick=${() => setPages([...pages, isLatest ? found.older : found.next])}
              >${isLatest ? 'Older' : 'Next'}</button>
            </div>`}
        </div>`}
      ${rows?.length > 0 && html`<${List} topic=${topic.name} rows=${rows} />`}
    <//>`;
}
