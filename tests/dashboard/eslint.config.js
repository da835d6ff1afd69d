import js from '@eslint/js';
import globals from 'globals';

export default [
  js.configs.recommended,
  { rules: { eqeqeq: 'error', 'prefer-const': 'error' } },
  { files: ['kernel/http/dashboard/**'], languageOptions: { globals: globals.browser } },
  // The tests pass functions to the browser.
  { files: ['tests/dashboard/**'], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
