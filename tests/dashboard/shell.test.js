import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';

import { folkmoot } from '../../kernel/http/dashboard/shell.js';

const received = (line) => {
  const script = `folkmoot() { printf '%s\\0' "$@"; }; ${line}`;
  return execFileSync('bash', ['-c', script], { encoding: 'utf8' }).split('\0').slice(0, -1);
};

test('a shell passes each text on as one argument', () => {
  const texts = [
    '/plain',
    '',
    'a b',
    "it's",
    '"',
    '\\',
    "\\'",
    '$HOME',
    '`echo`',
    '$(echo)',
    '*',
    '~',
    '{a,b}',
    '#',
    'a;b',
    '!',
    'ü🙂',
  ];
  const invisible = ['a\nb', "\u001b[0m'1\\", 'a\u202eb', '\t$HOME🙂'];
  const line = folkmoot('get', [...texts, ...invisible]);
  assert.deepEqual(received(line), ['get', ...texts, ...invisible]);
  assert.doesNotMatch(line, /[\p{Cc}\p{Cf}]/u);
});

test('a name cannot pass for an option', () => {
  assert.deepEqual(received(folkmoot('revoke', ['--now'], '--token 7')), ['revoke', '--token', '7', '--', '--now']);
});
