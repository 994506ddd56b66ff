// Line drawings on a grid of 20 by 20.

import { html } from '../preact.js';

const CIRCLE = 'M10 2.5a7.5 7.5 0 1 0 0 15a7.5 7.5 0 0 0 0-15z';
const PATHS = {
  overview: 'M2 10.5h3.5l2.5-6.5l4 12l2.5-5.5H18',
  traffic: 'M4 17V9M10 17V3M16 17v-5',
  topics: 'M10 2.5l7.5 4l-7.5 4l-7.5-4zM2.5 10l7.5 4l7.5-4M2.5 13.5l7.5 4l7.5-4',
  groups: 'M7.5 3.5a3 3 0 1 0 0 6a3 3 0 0 0 0-6zM2 16.5c0-5.5 11-5.5 11 0M13 3.7a3 3 0 0 1 0 5.6' +
    'M15 12.7c1.8.5 3 1.8 3 3.8',
  schemas: 'M7.5 3C3 3 7 9.5 2.5 10C7 10.5 3 17 7.5 17M12.5 3C17 3 13 9.5 17.5 10' +
    'C13 10.5 17 17 12.5 17',
  cluster: 'M3 3.5h14v5H3zM3 11.5h14v5H3zM6 6h.1M6 14h.1',
  transactions: 'M3 7h13M13 4l3 3l-3 3M17 13H4M7 10l-3 3l3 3',
  mirrors: 'M10 2.5v15M7 6v8l-4.5 1.5zM13 6v8l4.5 1.5z',
  access: 'M10 2.5l6.5 2.5v5c0 4-3 6.5-6.5 7.5C6.5 16.5 3.5 14 3.5 10V5z',
  theme: `${CIRCLE}M10 2.5v15M10 7l4.5-2.5M10 11l7-3.5M10 15l7.3-3.7`,
  leave: 'M8 3H3.5v14H8M13 6l4 4l-4 4M17 10H7.5',
  good: `${CIRCLE}M6.8 10.2l2.2 2.3l4.2-4.7`,
  warning: 'M10 3l8 13.5H2zM10 8.5v3.5M10 14.2v.1',
  lock: 'M4 9h12v8H4zM6.5 9V6.5a3.5 3.5 0 0 1 7 0V9',
  search: 'M9 3.5a5.5 5.5 0 1 0 0 11a5.5 5.5 0 0 0 0-11zM13 13l4 4',
  plus: 'M10 4.5v11M4.5 10h11',
  open: 'M8 5.5l4.5 4.5L8 14.5',
  empty: 'M2.5 11l2.5-7h10l2.5 7v5h-15zM2.5 11H7l1 2h4l1-2h4.5',
};

export const Icon = ({ name }) => html`
  <svg class="icon" viewBox="0 0 20 20" aria-hidden="true"><path d=${PATHS[name]} /></svg>`;
