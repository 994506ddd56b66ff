// Curves over time, drawn by uPlot, and histograms.

import { clock, count, micros } from '../format.js';
import { html, useEffect, useLayoutEffect, useRef, useState } from '../preact.js';
import uPlot from '../vendor/uPlot.esm.js';

const HEIGHT = 184;
const FONT = '11px Inter, system-ui, sans-serif';
/** The distances between the lines of an axis that has only whole numbers. */
const WHOLE_STEPS = [...Array(15).keys()].flatMap((at) => [1, 2, 5].map((it) => it * 10 ** at));

/** A canvas cannot use the style sheet's variables, so they are read at each drawing. */
const color = (name, alpha = '') => () =>
  getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim() + alpha;

function options({ series, format, isWhole }, width, onCursor) {
  const axis = { stroke: color('quiet'), font: FONT, ticks: { show: false } };
  const times = (_, ticks, __, ___, step) =>
    ticks.map((at) => clock(at * 1000).slice(0, step < 60 ? 8 : 5));
  return {
    width,
    height: HEIGHT,
    padding: [10, 20, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, points: { size: 7 } },
    hooks: { setCursor: [(plot) => onCursor(plot.cursor.idx)] },
    scales: { y: { range: (_, __, max) => [0, Math.max(max * 1.15, 1)] } },
    axes: [
      { ...axis, size: 28, space: 80, grid: { show: false }, values: times },
      {
        ...axis,
        ...(isWhole && { incrs: WHOLE_STEPS }),
        size: 68,
        space: 36,
        grid: { stroke: color('line'), width: 1 },
        values: (_, ticks) => ticks.map((value) => format(value)),
      },
    ],
    series: [{}, ...series.map(({ isFilled }, index) => ({
      stroke: color(`curve-${index}`),
      fill: isFilled ? color(`curve-${index}`, '1c') : undefined,
      width: 1.75,
      // A value between two gaps has no line, so it gets a dot.
      points: { show: false, size: 4, fill: color(`curve-${index}`), filter: lonely },
    }))],
  };
}

function lonely(plot, index) {
  const values = plot.data[index];
  const isLonely = (at) => values[at] != null && values[at - 1] == null && values[at + 1] == null;
  return [...values.keys()].filter(isLonely);
}

/**
 * `times` are in milliseconds, and each of `series` has a `label` and `values`. The legend shows
 * the values under the pointer, or else the newest.
 */
export function Chart(props) {
  const { label, times, series, format } = props;
  const [place, plot] = [useRef(), useRef()];
  const [pointed, setPointed] = useState(null);
  useLayoutEffect(() => {
    const data = [[], ...series.map(() => [])];
    const settings = options(props, place.current.clientWidth, setPointed);
    const made = new uPlot(settings, data, place.current);
    const resized = new ResizeObserver(([{ contentRect: { width } }]) =>
      made.setSize({ width, height: HEIGHT }));
    const redraw = () => made.redraw(false);
    plot.current = made;
    resized.observe(place.current);
    addEventListener('theme', redraw);
    return () => {
      removeEventListener('theme', redraw);
      resized.disconnect();
      made.destroy();
    };
  }, [series.length]);
  useEffect(() => {
    const seconds = times.map((ms) => ms / 1000);
    const max = seconds.at(-1) ?? Date.now() / 1000;
    plot.current.batch(() => {
      plot.current.setData([seconds, ...series.map((it) => it.values)], false);
      plot.current.setScale('x', { min: Math.min(seconds[0] ?? max, max - 60), max });
    });
  }, [series]);
  const at = pointed ?? times.length - 1;
  return html`
    <div class="chart">
      <div class="legend">
        ${series.map((it, index) => html`
          <span class="curve-${index}">${it.label} <b>${format(it.values[at])}</b></span>`)}
        <time>${pointed != null && clock(times[at])}</time>
      </div>
      <div class="plot" ref=${place} role="img" aria-label=${label} />
    </div>`;
}

/** `counts` has the number of durations up to each of `bounds`, which are in microseconds. */
export function Histogram({ label, counts, bounds }) {
  const used = [...counts.keys()].filter((index) => counts[index]);
  const from = Math.max(0, Math.min(used[0] - 1, counts.length - 12));
  const shown = [...counts.keys()].slice(from, Math.max(used.at(-1) + 2, from + 12));
  const [most, every] = [Math.max(...counts), Math.ceil(shown.length / 6)];
  return html`
    <div class="histogram" role="img" aria-label=${label}>
      ${shown.map((index, place) => html`
        <div title="Up to ${micros(bounds[index])}: ${count(counts[index])}">
          ${counts[index] > 0 && html`
            <i style=${{ height: `${(100 * counts[index]) / most}%` }} />`}
          ${place % every === 0 && html`<span>${micros(bounds[index])}</span>`}
        </div>`)}
    </div>`;
}
