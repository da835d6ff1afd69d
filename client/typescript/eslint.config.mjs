// The lints of the client and of the programs that use it. `.ci/check-typescript` runs them.

import js from '@eslint/js';
import typescript from 'typescript-eslint';

// The test runner awaits these calls.
const tests = { from: 'package', package: 'node:test', name: ['describe', 'it', 'suite', 'test'] };

export default [
  js.configs.recommended,
  ...typescript.configs.recommendedTypeChecked,
  {
    languageOptions: {
      parserOptions: { project: ['client/typescript/test/tsconfig.json', 'tsconfig.json'] },
    },
    rules: {
      eqeqeq: 'error',
      '@typescript-eslint/no-floating-promises': ['error', { allowForKnownSafeCalls: [tests] }],
      // Without the `await`, a block releases its grants before the returned promise has settled.
      '@typescript-eslint/return-await': ['error', 'error-handling-correctness-only'],
      // A variable can exist only for its disposal.
      '@typescript-eslint/no-unused-vars': [
        'error',
        { argsIgnorePattern: '^_', ignoreUsingDeclarations: true },
      ],
    },
  },
  // Its bindings are generated. The test that generates them checks its types.
  { files: ['examples/once-per-period/**/*.ts'], ...typescript.configs.disableTypeChecked },
];
