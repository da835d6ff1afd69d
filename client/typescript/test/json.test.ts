// Integers that a `number` would round.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { parseJson, stringifyJson } from '../src/index.js';

test('an integer is a bigint only if a number would round it', () => {
  const text = '[9007199254740991,9007199254740992,-9007199254740993,{"a":18446744073709551615}]';
  const values = [2 ** 53 - 1, 2n ** 53n, -(2n ** 53n) - 1n, { a: 2n ** 64n - 1n }];
  assert.deepEqual(parseJson(text), values);
  assert.equal(stringifyJson(values), text);
});

test('the digits of strings, keys and fractions stay what they are', () => {
  const digits = '12345678901234567890';
  const text = String.raw`{"${digits}":["\"${digits}","\\",0.${digits},${digits}.5,${digits}e-9]}`;
  assert.deepEqual(parseJson(text), JSON.parse(text));
  assert.deepEqual(parseJson(String.raw`["\\",${digits}]`), ['\\', BigInt(digits)]);
});

test('a large value with many escapes does not hide the integer after it', () => {
  const value = ['"\n'.repeat(1 << 21), 2n ** 63n];
  assert.deepEqual(parseJson(stringifyJson(value)), value);
});

test("a program's `toJSON` for bigint does not turn tokens into strings", (t) => {
  Object.assign(BigInt.prototype, { toJSON: () => 'text' });
  t.after(() => Reflect.deleteProperty(BigInt.prototype, 'toJSON'));
  assert.equal(stringifyJson({ token: 7n }), '{"token":7}');
});

test('a value that JSON cannot represent is refused', () => {
  const cycle: unknown[] = [];
  cycle.push(cycle);
  assert.throws(() => stringifyJson(cycle), { code: 'bad-arguments' });
});
