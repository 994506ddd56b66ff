// ESLint's recommended rules. Paths begin at the repository's root.

import js from '@eslint/js';
import globals from 'globals';

const PAGES = ['broker/console/web/**', 'loadgen/src/**'];

export default [
  js.configs.recommended,
  // The console's tests also have functions that run in the page.
  { files: [...PAGES, 'broker/tests/browser/**'], languageOptions: { globals: globals.browser } },
  { ignores: PAGES, languageOptions: { globals: globals.node } },
];
