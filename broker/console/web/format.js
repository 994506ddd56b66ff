// Turns numbers and times into text. A value that is not known becomes a dash.

const known = (format) => (value) => (value == null ? '–' : format(value));
const whole = new Intl.NumberFormat('en');
const threeDigits = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });
const short = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });

function scaled(value, step, units) {
  let unit = 0;
  for (; value >= 999.5 && unit < units.length - 1; unit++) value /= step;
  return `${threeDigits.format(value)} ${units[unit]}`;
}

export const count = known((value) => whole.format(value));
export const compact = known((value) => short.format(value));
export const bytes = known((value) => scaled(value, 1000, ['B', 'kB', 'MB', 'GB', 'TB', 'PB']));
export const bytesPerSecond = known((value) => `${bytes(value)}/s`);
export const micros = known((value) => scaled(value, 1000, ['µs', 'ms', 's']));
/** Only the whole is 100%. */
export const percent = known((share) =>
  `${Math.round(100 * (share < 1 ? Math.min(share, 0.99) : share))}%`);
export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? '' : 's'}`;

export function duration(ms) {
  const units = [['day', 86400e3], ['hour', 3600e3], ['minute', 60e3], ['second', 1e3]];
  const [name, size] = units.find(([, size]) => ms >= size) ?? ['millisecond', 1];
  return plural(ms < 10 * size ? Math.round((ms / size) * 10) / 10 : Math.round(ms / size), name);
}

/** A sum that lacks some of its parts. */
export const atLeast = (text) => `≥ ${text}`;

/** The lag of a group or of a row about one. */
export const lag = (of) =>
  (of.lag_at_least == null ? count(of.lag) : atLeast(count(of.lag_at_least)));

/** The browser's time zone, in which all times are shown and entered. */
export const ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;

/** A time in the browser's zone, as 2026-12-26 21:18:28.123. */
export function time(ms) {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60e3);
  if (ms < 0 || Number.isNaN(local.getTime())) return '–';
  return local.toISOString().replace('T', ' ').slice(0, -1);
}

export const clock = (ms) => time(ms).slice(11, 19);

/** A time as the value of an `<input type="datetime-local">`. */
export const timeInput = (ms) => time(ms).slice(0, 19).replace(' ', 'T');
