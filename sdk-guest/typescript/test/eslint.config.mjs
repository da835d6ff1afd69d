import js from '@eslint/js';
import typescript from 'typescript-eslint';

export default [
  js.configs.recommended,
  ...typescript.configs.recommended,
  // The compiler finds undefined names.
  { rules: { eqeqeq: 'error', 'no-undef': 'off' } },
];
