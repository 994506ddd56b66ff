// Shows a key, a value or a header: JSON with colours, other text as it is, and bytes as hex.

import { bytes } from '../format.js';
import { html } from '../preact.js';

/** Larger JSON is shown as plain text, because each token becomes an element. */
const TOKENS_MAX = 20_000;
const INDENT_MAX = 24;
const HEX_BYTES_MAX = 16_000;
const TOKEN = /"(?:[^"\\]|\\.)*"\s*:?|\{\s*\}|\[\s*\]|[{}[\],]|[^\s{}[\],"]+/g;

function isJson(text) {
  try {
    return typeof JSON.parse(text) === 'object';
  } catch {
    return false;
  }
}

const coloured = (kind, text) => html`<span class="json-${kind}">${text}</span>`;

/**
 * The pieces of a text, with indentation if it is JSON. `mark` makes the piece of a name or a
 * value. This works on the text and not on the parsed value, which would round large numbers.
 */
export function formatted(text, mark = coloured) {
  const tokens = isJson(text) && text.match(TOKEN);
  if (!tokens || (mark === coloured && tokens.length > TOKENS_MAX)) return [text];
  let depth = 0;
  const newLine = (step) => `\n${'  '.repeat(Math.min((depth += step), INDENT_MAX))}`;
  return tokens.map((token) => {
    if (token === '{' || token === '[') return token + newLine(1);
    if (token === '}' || token === ']') return newLine(-1) + token;
    if (token === ',') return token + newLine(0);
    if (token.endsWith(':')) return mark('name', `${token} `);
    return mark(token[0] === '"' ? 'text' : 'value', token.trim());
  });
}

const pairs = (hex) => hex.match(/../g) ?? [];

function hexDump(hex) {
  const printable = (pair) =>
    (pair >= '20' && pair < '7f' ? String.fromCharCode(parseInt(pair, 16)) : '·');
  return (hex.slice(0, 2 * HEX_BYTES_MAX).match(/.{1,32}/g) ?? []).map((line, index) => {
    const [place, all] = [(index * 16).toString(16).padStart(6, '0'), pairs(line)];
    return `${place}  ${all.join(' ').padEnd(47)}  ${all.map(printable).join('')}`;
  }).join('\n');
}

/** The beginning of a payload, for one line. */
export function Preview({ of }) {
  if (!of || !of.size) return html`<span class="absent">${of ? 'empty' : 'null'}</span>`;
  return of.text ?? html`
    <span class="tag" title=${of.problem}>hex</span>${pairs(of.hex.slice(0, 128)).join(' ')}`;
}

export function Payload({ title, of }) {
  if (!of) return null;
  const kind = of.schema ?? (of.text == null ? 'binary' : isJson(of.text) ? 'JSON' : 'text');
  const body = of.text == null ? hexDump(of.hex) : formatted(of.text);
  const isCut = of.is_cut || (of.text == null && of.size > HEX_BYTES_MAX);
  const facts = `${kind}, ${bytes(of.size)}${isCut ? '. Only the beginning is shown.' : ''}`;
  return html`
    <div class="payload">
      <p><strong>${title}</strong> <span class="quiet">${facts}</span></p>
      ${of.problem && html`<p class="why">This is not decoded: ${of.problem}.</p>`}
      <pre tabindex="0">${body}</pre>
    </div>`;
}
