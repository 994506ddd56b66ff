// Draws the comparison. page.rs puts uPlot and the constant `results` in front of this code.

const VERDICTS = {
  unjudged: '', withheld: 'no verdict', level: 'level', undecided: 'needs more rounds', better: 'better', worse: 'worse',
};
const LATENCIES = { produce: 'acknowledgement', 'end-to-end': 'producer to consumer', fetch: 'fetch' };

// The widest character of an axis's label.
const CHARACTER_PIXELS = 7;

const distinct = (values) => [...new Set(values)];
const count = (length) => Array.from({ length }, (_, index) => index);
const { labels, colours } = results;
const colour = (label) => colours[labels.indexOf(label) % colours.length];

const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 }).format;
const time = (ms) => (ms < 1 ? `${compact(ms * 1000)} µs` : ms < 1000 ? `${compact(ms)} ms` : `${compact(ms / 1000)} s`);
const LATENCY = { name: 'latency', format: time, isLogarithmic: true };

function add(parent, tag, properties = {}) {
  const into = typeof parent === 'string' ? document.getElementById(parent) : parent;
  return into.appendChild(Object.assign(document.createElement(tag), properties));
}

function setupOf({ setup, timelines: { length: rounds } }) {
  return rounds > 0 ? `${setup}, ${rounds} round${rounds > 1 ? 's' : ''}` : '';
}

function addLabel(line, label) {
  const name = add(line, 'th', { scope: 'row' });
  add(name, 'span', { textContent: '■\u00a0' }).style.color = colour(label);
  name.append(label);
  return name;
}

function drawTable() {
  const head = add('table', 'tr');
  for (const [name, unit] of [['configuration', ''], ...results.columns]) {
    add(add(head, 'th', { textContent: name, scope: 'col' }), 'small', { textContent: unit });
  }
  for (const { title, rows } of results.cases) {
    const heading = add(add('table', 'tr'), 'th', { textContent: title, colSpan: results.columns.length + 1 });
    const haveOneSetup = distinct(rows.map(setupOf)).length === 1;
    if (haveOneSetup) add(heading, 'small', { textContent: setupOf(rows[0]) });
    for (const row of rows) {
      const line = add('table', 'tr');
      const name = addLabel(line, row.label);
      if (row.failed) add(name, 'span', { textContent: ' failed', className: 'worse' });
      if (!haveOneSetup) add(name, 'small', { textContent: setupOf(row) });
      for (const { median, range, ratio, interval, verdict } of row.cells) {
        const cell = add(line, 'td', { textContent: median || '–' });
        add(cell, 'small', { textContent: range || '\u00a0' });
        for (const textContent of [ratio, interval, VERDICTS[verdict]]) add(cell, 'small', { textContent, className: verdict });
      }
    }
  }
}

function drawSettings({ title, rows, settings }) {
  const table = add('settings', 'table');
  const head = add(table, 'tr');
  for (const textContent of [title, ...rows.map((row) => row.label)]) add(head, 'th', { textContent, scope: 'col' });
  for (const { name, values, differs, prominent } of settings) {
    const line = add(table, 'tr');
    line.classList.toggle('differs', differs);
    line.classList.toggle('minor', !prominent);
    add(line, 'th', { textContent: name, scope: 'row' });
    for (const textContent of values) add(line, 'td', { textContent });
  }
}

// Keeps the ticks of a horizontal axis whose labels have room beside the one before.
function spacedTicks(chart, ticks, format) {
  let edge = -Infinity;
  return ticks.map((tick) => {
    const middle = chart.valToPos(tick, 'x');
    const half = (format(tick).length + 1) * CHARACTER_PIXELS / 2;
    if (middle - half < edge) return null;
    edge = middle + half;
    return tick;
  });
}

// `x` and `y` describe the axes, and `x.values` has the positions. Each line has a label and its values.
function drawChart(parent, title, x, y, lines, style = () => ({})) {
  const figure = add(parent, 'figure');
  add(figure, 'figcaption', { textContent: title });
  const shown = (axis) => (_, value) => (value == null ? '–' : axis.format(value));
  const axis = (it, size) => ({
    size,
    stroke: getComputedStyle(document.body).color,
    grid: { stroke: '#8882', width: 1 },
    ticks: { show: false },
    values: (_, ticks) => ticks.map((tick) => (tick == null ? '' : it.format(tick))),
    ...(it.ticks && { splits: () => it.ticks, filter: (chart, ticks) => spacedTicks(chart, ticks, it.format) }),
  });
  const size = () => ({ width: figure.clientWidth, height: 260 });
  const chart = new uPlot({
    ...size(),
    padding: [12, 32, 0, 0],
    scales: {
      x: { time: false, ...(x.isLogarithmic && { distr: 3, range: (_, low, high) => [low, high] }) },
      y: y.isLogarithmic ? { distr: 3 } : { range: (_, low, high) => [0, high * 1.05 || 1] },
    },
    axes: [axis(x, 30), axis(y, 64)],
    series: [
      { label: x.name, value: shown(x) },
      ...lines.map(({ label }) => ({
        label, stroke: colour(label), width: 2, value: shown(y), points: { show: x.values.length < 12 }, ...style(label),
      })),
    ],
  }, [x.values, ...lines.map((line) => line.values)], figure);
  new ResizeObserver(() => chart.setSize(size())).observe(figure);
}

const latenciesOf = (rows, tag) => rows.filter((row) => row.latencies[tag]).map((row) => ({ label: row.label, ...row.latencies[tag] }));

function drawHistogram(parent, { title, rows }, tag) {
  const known = latenciesOf(rows, tag);
  const used = known.flatMap((row) => Object.keys(row.bars).map(Number));
  const first = Math.min(...used) - 1;
  const steps = count(Math.max(...used) + 2 - first).map((step) => first + step);
  const values = steps.map((step) => 10 ** (step / results.stepsPerDecade));
  const digits = steps.length > 3 * results.stepsPerDecade ? [1] : [1, 2, 5];
  const ticks = count(10).flatMap((power) => digits.map((digit) => digit * 10 ** (power - 3)));
  drawChart(parent, `${title}: ${LATENCIES[tag]}, share of all messages`,
    { ...LATENCY, values, ticks: ticks.filter((tick) => tick >= values[0] && tick <= values.at(-1)) },
    { format: (share) => `${compact(share * 100)} %` },
    known.map((row) => ({ label: row.label, values: steps.map((step) => row.bars[step] ?? 0) })),
    (label) => ({ fill: `${colour(label)}26` }));
}

function drawPercentiles(parent, { title, rows }, tag) {
  const known = latenciesOf(rows, tag);
  const nines = known[0].curve.map((_, step) => step / results.stepsPerDecade);
  const percentile = (at) => `p${Number((100 - 100 / 10 ** at).toFixed(Math.max(0, Math.ceil(at) - 1)))}`;
  drawChart(parent, `${title}: ${LATENCIES[tag]}, by percentile (median of the rounds)`,
    { name: 'percentile', values: nines, format: percentile, ticks: [Math.log10(2), 1, 2, 3, 4, 5] },
    LATENCY, known.map((row) => ({ label: row.label, values: row.curve })));
}

function drawTimelines({ title, rows }) {
  const rounds = Math.max(...rows.map((row) => row.timelines.length));
  // One empty second separates the rounds.
  const length = Math.max(0, ...rows.flatMap((row) => row.timelines.map((it) => it.length))) + 1;
  if (length === 1) return;
  const x = {
    name: 'time',
    values: count(rounds * length - 1),
    ticks: rounds > 1 ? count(rounds).map((round) => round * length) : count(length),
    format: (at) => {
      const round = `round ${Math.floor(at / length) + 1}`;
      return rounds === 1 ? `${at} s` : at % length ? `${round}, ${at % length} s` : round;
    },
  };
  const plain = { format: compact };
  for (const [name, y, figure] of [
    ['messages per second', plain, (it) => it.messages],
    ['p99', LATENCY, (it) => (it.messages ? it.p99_ms : null)],
    ["the brokers' CPU time, in cores", plain, (it) => it.broker_cores],
    ['lag of a group, in messages', plain, (it) => it.lag],
    ['errors per second', plain, (it) => it.errors],
  ]) {
    const lines = rows.map(({ label, timelines }) => ({
      label, values: x.values.map((at) => figure(timelines[Math.floor(at / length)]?.[at % length] ?? {}) ?? null),
    }));
    if (lines.some(({ values }) => values.some((value) => value != null))) drawChart('timelines', `${title}: ${name}`, x, y, lines);
  }
}

// Each point of the `curves` is a rate and a p99.
function drawCurve(parent, { name, curves, highest }) {
  if (curves.length === 0) return;
  const values = distinct([0, ...curves.flatMap(({ points }) => points.map(([rate]) => rate))]).sort((one, other) => one - other);
  const lines = curves.map(({ label, points }) => ({ label, values: values.map((rate) => new Map(points).get(rate) || null) }));
  if (highest[0]?.goal) lines.push({ label: 'the goal', values: values.map(() => highest[0].goal) });
  const style = (label) => (labels.includes(label)
    ? { spanGaps: true, points: { show: true, size: 7, fill: colour(label) } }
    : { stroke: '#888', width: 1, dash: [6, 4], points: { show: false } });
  drawChart(parent, `${name}: p99 against the rate`,
    { name: 'rate', values, format: (rate) => `${compact(rate)}/s` }, LATENCY, lines, style);
}

function drawHighestRates(parent, highest) {
  const table = add(parent, 'table', { className: 'verdicts' });
  const head = add(table, 'tr');
  for (const textContent of ['messages a second', `with p99 ≤ ${time(highest[0].goal)}`, 'without a goal']) {
    add(head, 'th', { textContent, scope: 'col' });
  }
  for (const { label, withGoal, withoutGoal } of highest) {
    const line = add(table, 'tr');
    addLabel(line, label);
    for (const textContent of [withGoal, withoutGoal]) add(line, 'td', { textContent });
  }
}

function drawVerdicts(parent, { header, lines }) {
  const table = add(parent, 'table', { className: 'verdicts' });
  const head = add(table, 'tr');
  // On a narrow screen, a label such as durability=synced may break after its key.
  for (const text of header) add(head, 'th', { textContent: text.replaceAll('=', '=\u200b'), scope: 'col' });
  for (const { cells: [figure, ...values], interval, verdict } of lines) {
    const line = add(table, 'tr');
    add(line, 'th', { textContent: figure, scope: 'row' });
    for (const textContent of values) add(line, 'td', { textContent });
    add(line.lastChild.previousSibling, 'small', { textContent: interval });
    line.lastChild.className = verdict;
  }
}

const tagsOf = ({ rows }) => Object.keys(LATENCIES).filter((tag) => latenciesOf(rows, tag).length > 0);

// The verdicts of a case, beside its main latency by percentile.
function drawLead(it) {
  const lead = add('workloads', 'div', { className: 'lead' });
  const tables = add(lead, 'div', { className: 'scrolls', tabIndex: 0 });
  for (const table of it.verdicts) drawVerdicts(tables, table);
  if (it.verdicts.some(({ lines }) => lines.some((line) => line.interval))) {
    add(tables, 'p', { className: 'note', textContent: `Below each ratio is its interval. ${results.certainty}` });
  }
  for (const tag of tagsOf(it).slice(0, 1)) drawPercentiles(lead, it, tag);
}

// The verdicts and the main pictures go to the top of the page, and the other latencies further down.
function drawWorkload(workload) {
  if (results.workloads.length > 1) add('workloads', 'h2', { textContent: workload.name });
  const lead = add('workloads', 'div', { className: 'lead' });
  if (workload.highest.length > 0) drawHighestRates(lead, workload.highest);
  const sentences = add(lead, 'ul');
  for (const textContent of workload.sentences) add(sentences, 'li', { textContent });
  const cases = results.cases.filter((it) => it.workload === workload.name);
  // The table of the searches has the rates at full load already.
  const leading = cases.filter((it) => !it.isAtFullLoad || workload.highest.length === 0);
  leading.forEach(drawLead);
  const charts = add('workloads', 'div', { className: 'charts' });
  drawCurve(charts, workload);
  for (const it of cases) {
    for (const [position, tag] of tagsOf(it).entries()) {
      drawHistogram(position === 0 && workload.pictured.includes(it.title) ? charts : 'latencies', it, tag);
      if (position > 0 || !leading.includes(it)) drawPercentiles('latencies', it, tag);
    }
  }
}

if (results.warnings.length > 0) {
  const { length } = results.warnings;
  document.querySelector('#alert a').textContent = `⚠ Read ${length > 1 ? `the ${length} warnings` : 'the warning'} about these runs.`;
}
results.workloads.forEach(drawWorkload);
drawTable();
for (const list of ['conclusions', 'warnings']) {
  results[list].forEach((textContent) => add(list, 'li', { textContent }));
}
for (const text of ['origin', 'searches']) document.getElementById(text).textContent = results[text];
for (const it of results.cases) {
  drawSettings(it);
  drawTimelines(it);
}
