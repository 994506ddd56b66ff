// ESLint's recommended rules for the console and its tests. Paths begin at the repository's root.

import js from '@eslint/js';
import globals from 'globals';

export default [
  { ignores: ['broker/console/web/vendor'] },
  js.configs.recommended,
  { files: ['broker/console/web/**'], languageOptions: { globals: globals.browser } },
  // The tests also have functions that run in the page.
  {
    files: ['broker/tests/browser/**'],
    languageOptions: { globals: { ...globals.node, ...globals.browser } },
  },
];
